/**
 * Assigns writes of unknown outcome to the revisions that no acknowledged write has.
 *
 * Each such write takes at most one revision, which must be above every revision reached before it
 * began, and must agree with the observed versions of its keys. Bipartite matching (augmenting
 * paths) decides whether every revision gets a writer, so the result does not depend on the order
 * in which writers are tried. If only one writer is possible, it is certain, and the replay checks
 * all of its effects. The other revisions stay open.
 */

import {
  branchOf,
  isWrite,
  type Operation,
  type TxnStep,
} from '../../../cli/linearizability/history.ts';
import { textOf } from '../../../cli/linearizability/text.ts';
import type { Observations, Sighting } from './observations.ts';
import type { Report, Rule } from './report.ts';
import type { Floors } from './revision-order.ts';
import type { SkippedRevisions } from './revisions.ts';

/** A write of unknown outcome that took this branch. */
export interface Choice {
  readonly operation: Operation;
  readonly succeeded: boolean;
  /** Its puts and deletes. */
  readonly writes: readonly (TxnStep & { kind: 'put' | 'delete' })[];
}

export interface Explanation {
  /** The certain writer of each revision that has one. */
  readonly certain: ReadonlyMap<number, Choice>;
  /** Revisions with several possible writers, in order. */
  readonly open: readonly number[];
  /** The writes of unknown outcome that are not the certain writer of any revision. */
  readonly unassigned: readonly Choice[];
}

export interface ExplainInput {
  readonly operations: readonly Operation[];
  readonly floors: Floors;
  readonly observations: Observations;
  /** Revisions of acknowledged writes. */
  readonly acknowledged: ReadonlyMap<number, Operation>;
  /** Revision of the state with which the history begins. */
  readonly initialRevision: number;
  readonly skipped: SkippedRevisions | null;
}

export function explain(input: ExplainInput, report: Report): Explanation {
  return new Explainer(input, report).run();
}

class Explainer {
  private readonly input: ExplainInput;
  private readonly report: Report;
  private readonly choices: readonly Choice[];
  private readonly choicesByKey = new Map<string, Choice[]>();
  private readonly certain = new Map<number, Choice>();
  private readonly placed = new Set<Operation>();
  /** The revision that the matching assigns to each operation, by operation ID. */
  private readonly taken = new Map<number, number>();
  private readonly possible = new Map<number, readonly Choice[]>();

  constructor(input: ExplainInput, report: Report) {
    this.input = input;
    this.report = report;
    this.choices = input.operations.flatMap(choicesOf);
    for (const choice of this.choices) {
      for (const { key } of choice.writes) {
        const known = this.choicesByKey.get(key);
        if (known) known.push(choice);
        else this.choicesByKey.set(key, [choice]);
      }
    }
  }

  run(): Explanation {
    const { observations, acknowledged, initialRevision } = this.input;
    const isMissing = (revision: number) =>
      revision > initialRevision && !acknowledged.has(revision);
    const seen = [...observations.writtenRevisions].filter(isMissing).sort((a, b) => a - b);
    for (const revision of seen) this.settle(revision, this.choicesFor(revision));
    for (const revision of seen) this.assign(revision);
    const unseen = this.unseenRevisions(isMissing, new Set(seen));
    // A write that is certain to have one revision cannot have another.
    const free = this.choices.filter(({ operation }) => !this.placed.has(operation));
    for (const revision of unseen) {
      this.settle(revision, free);
      this.assign(revision);
    }
    return {
      certain: this.certain,
      open: [...seen, ...unseen]
        .filter((revision) => !this.certain.has(revision))
        .sort((a, b) => a - b),
      unassigned: this.choices.filter(({ operation }) => !this.placed.has(operation)),
    };
  }

  /**
   * Returns the revisions whose writes nobody observed, or none if there are more than could be
   * explained.
   */
  private unseenRevisions(
    isMissing: (revision: number) => boolean,
    seen: ReadonlySet<number>,
  ): number[] {
    const { observations, acknowledged, initialRevision } = this.input;
    const { newestRevision } = observations;
    const inRange = (revision: number) => revision > initialRevision && revision <= newestRevision;
    const known =
      [...acknowledged.keys()].filter(inRange).length + [...seen].filter(inRange).length;
    const { after, to } = this.input.skipped ?? { after: newestRevision, to: newestRevision };
    const missing = newestRevision - initialRevision - known - (to - after);
    const writers = new Set(this.choices.map(({ operation }) => operation)).size;
    if (missing > writers) {
      this.report.add(
        'every revision is written',
        `${missing} revisions up to ${newestRevision} have no acknowledged write, ` +
          `and only ${writers} writes have an unknown outcome`,
      );
      return [];
    }
    if (missing <= 0) return [];
    const unseen: number[] = [];
    for (let revision = initialRevision + 1; revision <= newestRevision; revision += 1) {
      if (revision > after && revision <= to) revision = to;
      else if (isMissing(revision) && !seen.has(revision)) unseen.push(revision);
    }
    return unseen;
  }

  /** Returns the possible writers of an observed revision. */
  private choicesFor(revision: number): readonly Choice[] {
    const [first] = this.input.observations.writtenAt(revision);
    return this.choicesByKey.get(first?.key ?? '') ?? [];
  }

  private settle(revision: number, choices: readonly Choice[]): void {
    const possible = choices.filter((choice) => this.fits(choice, revision));
    this.possible.set(revision, possible);
    const [only] = possible;
    if (only === undefined || possible.length > 1 || this.placed.has(only.operation)) return;
    this.certain.set(revision, only);
    this.placed.add(only.operation);
  }

  private fits({ operation, writes }: Choice, revision: number): boolean {
    const { observations, floors } = this.input;
    const floor = floors.get(operation.id);
    if (floor && floor.outcome.revision >= revision) return false;
    const sightings = observations.writtenAt(revision);
    return (
      sightings.every((sighting) => produces(writes, sighting)) &&
      writes.every(({ key }) => !observations.excludesWrite(key, revision))
    );
  }

  private assign(revision: number): void {
    const possible = this.possible.get(revision) ?? [];
    if (possible.length === 0) {
      this.reportUnexplained(revision);
    } else if (!this.augment(revision, new Set())) {
      const [{ operation }] = possible as [Choice, ...Choice[]];
      this.report.add(
        this.input.observations.writtenAt(revision).length > 0
          ? 'a write takes effect once'
          : 'every revision is written',
        `revision ${revision}: what could have written it is needed for other revisions, ` +
          `such as ${this.taken.get(operation.id)} for ${textOf(operation)}`,
      );
    }
  }

  private augment(revision: number, visited: Set<number>): boolean {
    const possible = this.possible.get(revision) ?? [];
    for (const { operation } of possible) {
      if (this.taken.has(operation.id)) continue;
      this.taken.set(operation.id, revision);
      return true;
    }
    for (const { operation } of possible) {
      if (visited.has(operation.id)) continue;
      visited.add(operation.id);
      if (!this.augment(this.taken.get(operation.id) as number, visited)) continue;
      this.taken.set(operation.id, revision);
      return true;
    }
    return false;
  }

  private reportUnexplained(revision: number): void {
    const [sighting] = this.input.observations.writtenAt(revision);
    if (sighting === undefined) {
      const text = `no write of unknown outcome can have written revision ${revision}`;
      this.report.add('every revision is written', text);
      return;
    }
    const [rule, writer] = this.suspect(sighting, revision);
    const text = `${sighting.key}=${sighting.value ?? '?'} was there with revision ${revision}`;
    this.report.add(rule, writer ? `${text}; compare ${textOf(writer)}` : text);
  }

  /**
   * Finds the write whose value was observed at an impossible revision, and the rule that this
   * breaks.
   */
  private suspect(sighting: Sighting, revision: number): [rule: Rule, writer?: Operation] {
    const writers = this.input.operations.filter(({ call, outcome }) => {
      const branches =
        outcome.type === 'ok' ? [branchOf(call, outcome.succeeded)] : [call.success, call.failure];
      return branches.some((steps) => produces(steps, sighting));
    });
    const typed = (type: string) => writers.find(({ outcome }) => outcome.type === type);
    const [unknown, ok, failed] = [typed('unknown'), typed('ok'), typed('failed')];
    if (unknown) {
      const reached = this.input.floors.get(unknown.id)?.outcome.revision ?? 0;
      return [reached >= revision ? 'real time' : 'reads show the state', unknown];
    }
    if (ok) return ['a write takes effect once', ok];
    return failed ? ['a failed write is never seen', failed] : ['every revision is written'];
  }
}

function choicesOf(operation: Operation): Choice[] {
  const { call, outcome } = operation;
  if (outcome.type !== 'unknown' || !isWrite(call)) return [];
  const branches = call.compares.length === 0 ? [true] : [true, false];
  return branches.flatMap((succeeded) => {
    const writes = branchOf(call, succeeded).filter(
      (step) => step.kind === 'put' || step.kind === 'delete',
    );
    return writes.length === 0 ? [] : [{ operation, succeeded, writes }];
  });
}

/** Returns whether the last write to the key produces the observed version. */
function produces(steps: readonly TxnStep[], { key, value }: Sighting): boolean {
  const last = steps.findLast(
    (step) => (step.kind === 'put' || step.kind === 'delete') && step.key === key,
  );
  return last?.kind === 'put' && (value === undefined || last.value === value);
}
