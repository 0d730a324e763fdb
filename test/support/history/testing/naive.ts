/**
 * Brute-force versions of the checkers, for comparison on histories of a few operations. They share
 * only types with the real checkers.
 */
import type {
  Call,
  CompletedOperation,
  Operation,
  TxnStep,
} from '../../../../cli/linearizability/history.ts';
import { holds, Store } from './store.ts';

const same = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b);

function isOk(operation: Operation): operation is CompletedOperation {
  return operation.outcome.type === 'ok';
}

/** Stands for a revision that no operation mentions. */
const unnamed = -1;

interface Register {
  readonly value: string | null;
  readonly modRevision: number;
  readonly passed: number;
}

/**
 * Returns whether some order of the operations agrees with real time and with a register. All
 * operations must use the same key. A write of unknown outcome may have any mentioned revision, or
 * an unmentioned one.
 */
export function isLinearizable(operations: readonly Operation[]): boolean {
  const relevant = operations.filter(
    ({ call, outcome }) => !call.serializable && outcome.type !== 'failed',
  );
  const named = [...JSON.stringify(relevant).matchAll(/"(?:modRevision|operand)":(\d+)/g)];
  const revisions = [...new Set(named.map(([, digits]) => Number(digits))), unnamed];
  const search = (left: readonly Operation[], register: Register): boolean => {
    if (!left.some(isOk)) return true;
    return left.some((operation) => {
      const others = left.filter((other) => other !== operation);
      if (others.some((other) => isOk(other) && other.completed < operation.invoked)) return false;
      const tried = isOk(operation) ? [operation.outcome.revision] : revisions;
      return tried.some((revision) => {
        const after = applyToRegister(operation, register, revision);
        return after !== null && search(others, after);
      });
    });
  };
  return search(relevant, { value: null, modRevision: 0, passed: 0 });
}

/** Returns the register after the operation, or null if the operation's result does not match. */
function applyToRegister(
  { call, outcome }: Operation,
  before: Register,
  revision: number,
): Register | null {
  const version = (register: Register) =>
    register.value === null
      ? undefined
      : { key: 'any', value: register.value, modRevision: register.modRevision };
  const succeeded = call.compares.every((compare) => holds(compare, version(before)));
  let register = before;
  const answers: unknown[] = [];
  for (const step of succeeded ? call.success : call.failure) {
    if (step.kind === 'put') {
      register = { ...register, value: step.value, modRevision: revision };
      answers.push({ kind: 'put' });
    } else if (step.kind === 'delete') {
      answers.push({ kind: 'delete', deleted: register.value !== null });
      register = { ...register, value: null, modRevision: 0 };
    } else {
      const found = version(register);
      answers.push({ kind: step.kind, found: found ? [{ ...found, key: keyOf(step) }] : [] });
    }
  }
  if (outcome.type === 'ok') {
    if (outcome.succeeded !== succeeded || !same(outcome.answers, answers)) return null;
  }
  const changed = register.value !== before.value || register.modRevision !== before.modRevision;
  const wrote = changed || answers.some((answer) => same(answer, { kind: 'put' }));
  if (!wrote || revision === unnamed) return register;
  return revision > before.passed ? { ...register, passed: revision } : null;
}

function keyOf(step: TxnStep): string {
  return step.kind === 'range' ? step.start : step.key;
}

/** Returns whether some choice of writers for the unassigned revisions explains every result. */
export function isConsistent(operations: readonly Operation[]): boolean {
  const succeeded = operations.filter(isOk);
  const changing = succeeded.filter(({ outcome }) =>
    outcome.answers.some((answer) => answer.kind === 'put' || same(answer, deletedResult)),
  );
  const unknown = operations.filter(({ outcome }) => outcome.type === 'unknown');
  const newest = Math.max(1, ...succeeded.map(({ outcome }) => outcome.revision));
  const revisions = new Set(changing.map(({ outcome }) => outcome.revision));
  if (revisions.size < changing.length || revisions.has(1)) return false;
  if (!keepsOrder(succeeded, changing)) return false;
  const readsAt = (revision: number) =>
    succeeded.filter(
      (operation) => !changing.includes(operation) && operation.outcome.revision === revision,
    );

  const search = (states: Store['states'], left: readonly Operation[]): boolean => {
    const revision = states.length;
    if (!readsAt(revision).every((read) => matchesStore(read, states))) return false;
    if (revision === newest) return true;
    const writer = changing.find(({ outcome }) => outcome.revision === revision + 1);
    if (writer) {
      const after = changedStates(writer.call, states);
      return after !== null && matchesStore(writer, states) && search(after, left);
    }
    return left.some((operation) => {
      const ended = succeeded.filter(({ completed }) => completed < operation.invoked);
      if (ended.some(({ outcome }) => outcome.revision > revision)) return false;
      const after = changedStates(operation.call, states);
      return (
        after !== null &&
        search(
          after,
          left.filter((other) => other !== operation),
        )
      );
    });
  };
  return search(new Store().states, unknown);
}

const deletedResult = { kind: 'delete', deleted: true };

function changedStates(call: Call, states: Store['states']): Store['states'] | null {
  const store = new Store();
  store.states.splice(0, 1, ...states);
  store.run(call);
  return store.states.length > states.length ? store.states : null;
}

function matchesStore({ call, outcome }: CompletedOperation, states: Store['states']): boolean {
  const store = new Store();
  store.states.splice(0, 1, ...states);
  const { type, servedBy, ...given } = outcome;
  for (const step of [...call.success, ...call.failure])
    if ('at' in step && Number(step.at) > outcome.revision) return false;
  return same(given, store.run(call));
}

function keepsOrder(
  succeeded: readonly CompletedOperation[],
  changing: readonly CompletedOperation[],
): boolean {
  return succeeded.every((later) =>
    succeeded.every((earlier) => {
      if (earlier.completed >= later.invoked) return true;
      const { servedBy } = later.outcome;
      const isFree =
        later.call.serializable &&
        (servedBy === undefined || servedBy !== earlier.outcome.servedBy);
      const least = earlier.outcome.revision + (changing.includes(later) ? 1 : 0);
      return isFree || later.outcome.revision >= least;
    }),
  );
}
