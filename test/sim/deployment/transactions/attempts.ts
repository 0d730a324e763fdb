/**
 * The record of each run of a callback. Each attempt that writes also writes a receipt of its own. In the end, the
 * receipts show which attempts have committed, how often and in which order, even if no client has learned it.
 */
import { Conflict, type Item, QuorateError, type Transaction } from '../../../../client/index.ts';
import type { Moment } from '../ledger.ts';
import { type Run, Violation } from '../run.ts';
import type { Attempt, Step } from './checker.ts';

/** The prefix of the receipts, which no program reads. */
export const receipts = 'done/';
export const forever: Moment = { order: Infinity, ms: Infinity };

/** These errors mean that the client has built a wrong request, or has misjudged the service. */
const unexpectedCodes =
  /^(invalid-value|bad-request|key-not-found|tenant-replaced|server-too-old|compacted|future-revision|idempotency-mismatch|bad-query|bad-record|query-too-large|snapshot-expired)$/;

export interface Recorded {
  readonly name: string;
  invoked: Moment;
  steps: readonly Step[];
  completed: Moment;
  /** What the client was told. A read, and an attempt that was repeated, are `not-applied`. */
  outcome: 'committed' | 'not-applied' | 'unknown';
  isExceeded?: boolean;
  existing?: string;
  /** The leader has run the attempt on writes that may never commit, and has not returned its result. */
  isSpeculative?: boolean;
  /** The attempts of one procedure's call, of which at most one may commit. */
  siblings?: readonly Recorded[];
}

export function begin(run: Run, recorded: Recorded[]): Recorded {
  const invoked = run.ledger.now();
  const name = String(run.uniqueNumber());
  const completed = run.ledger.now();
  const attempt: Recorded = { name, invoked, steps: [], completed, outcome: 'not-applied' };
  recorded.push(attempt);
  return attempt;
}

export function writeReceipt(run: Run, tx: Transaction, { name }: Recorded): void {
  if (run.chance(0.5)) tx.put(receipts + name, 1);
  else tx.increment(receipts + name);
}

/** Records what the client was told about its last attempt. */
export function end(run: Run, last: Recorded, mayWrite: boolean, error?: QuorateError): void {
  const outcome = error ? error.outcome : mayWrite ? 'committed' : 'not-applied';
  const isExceeded = error?.code === 'counter-limit' && outcome === 'not-applied';
  const existing = error instanceof Conflict ? error.details.key : undefined;
  Object.assign(last, { outcome, isExceeded, existing });
  if (outcome === 'committed' || isExceeded || existing) last.completed = run.ledger.now();
  run.events.add(error ? error.code : mayWrite ? 'committed' : 'read');
  const steps = JSON.stringify(last.steps).slice(0, 1_000);
  run.log(`attempt ${last.name}: ${error?.message ?? 'ok'} ${steps}`);
}

export function expected(error: unknown): QuorateError {
  if (error instanceof QuorateError && !unexpectedCodes.test(error.code)) return error;
  throw error;
}

/** Compares what the clients were told with the receipts among the tenant's items, and returns the history. */
export function settle(run: Run, recorded: readonly Recorded[], items: readonly Item[]): Attempt[] {
  const byKey = new Map(items.map((item) => [item.key, item]));
  const receiptOf = ({ name }: Recorded) => byKey.get(receipts + name);
  return recorded.flatMap(({ siblings = [], ...attempt }) => {
    const { name, outcome, isSpeculative } = attempt;
    const receipt = receiptOf(attempt);
    if (outcome === (receipt ? 'not-applied' : 'committed') || (receipt?.version ?? 1) > 1)
      throw new Violation(
        `attempt ${name} was reported as ${outcome}, but has committed ${receipt?.version ?? 0} times`,
      );
    if (siblings.filter(receiptOf).length > 1)
      throw new Violation(`the call of attempt ${name} has committed more than once`);
    if (outcome === 'unknown')
      run.events.add(`unknown, and ${receipt ? 'committed' : 'not applied'}`);
    if (isSpeculative && !receipt) return [];
    const completed = receipt && outcome === 'unknown' ? forever : attempt.completed;
    return { ...attempt, completed, revision: receipt?.revision };
  });
}
