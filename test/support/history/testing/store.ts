/**
 * A sequential model of etcd, used to generate correct histories and by the brute-force checkers.
 * It is written for clarity, not speed.
 */
import type {
  Call,
  Compare,
  StepResult,
  Success,
  TxnStep,
  Version,
} from '../../../../cli/linearizability/history.ts';

type State = Map<string, Version>;

export type CallResult = Omit<Success, 'type' | 'servedBy'>;

export class Store {
  /** The state at each revision; the first is that of revision 1. */
  readonly states: State[] = [new Map()];

  get revision(): number {
    return this.states.length;
  }

  stateAt(revision: number): State | undefined {
    return this.states[revision - 1];
  }

  /**
   * Runs a call on the newest state, or on the state at revision `at`, as a lagging member would.
   */
  run(call: Call, at = this.revision): CallResult {
    const before = this.stateAt(at) as State;
    const succeeded = call.compares.every((compare) => holds(compare, before.get(compare.key)));
    const steps = succeeded ? call.success : call.failure;
    const mayChange = steps.some(({ kind }) => kind === 'put' || kind === 'delete');
    const state = mayChange ? new Map(before) : before;
    const answers = steps.map((step) => this.step(step, state, at + 1));
    const changed = answers.some(
      (answer) => answer.kind === 'put' || (answer.kind === 'delete' && answer.deleted),
    );
    if (changed) this.states.push(state);
    return { revision: changed ? at + 1 : at, succeeded, answers };
  }

  private step(step: TxnStep, state: State, revision: number): StepResult {
    switch (step.kind) {
      case 'put':
        state.set(step.key, { key: step.key, value: step.value, modRevision: revision });
        return { kind: 'put' };
      case 'delete':
        return { kind: 'delete', deleted: state.delete(step.key) };
      case 'get':
      case 'range': {
        const seen = step.at === undefined ? state : (this.stateAt(step.at) ?? new Map());
        const isInRange = (key: string) =>
          step.kind === 'get' ? key === step.key : key >= step.start && key < step.end;
        const found = [...seen.values()].filter(({ key }) => isInRange(key));
        found.sort((a, b) => (a.key < b.key ? -1 : 1));
        return { kind: step.kind, found };
      }
    }
  }
}

export function holds(
  { target, relation, operand }: Compare,
  version: Version | undefined,
): boolean {
  if (target === 'modRevision')
    return ((version?.modRevision ?? 0) === operand) === (relation === '=');
  return version !== undefined && (version.value === operand) === (relation === '=');
}
