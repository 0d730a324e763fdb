/** A put is completed from one read of its key. This check covers the transaction's other reads and puts of that key. */
import { invalid } from '../errors.ts';
import { parsed } from '../keys/item.ts';
import { fieldName } from '../keys/json.ts';
import { isRecord, isSame, partAt } from '../keys/parts.ts';
import type { Body } from '../keys/read-back.ts';
import type { Reading } from '../keys/write-back.ts';
import { parse } from '../transport/shape.ts';

interface Bodies {
  /** What the caller has passed. */
  readonly given: Body;
  /** What would be stored. */
  readonly completed: Body;
  /** What the transaction's previous put of the key would have stored. */
  readonly previous: Body | undefined;
}

/** Throws if the put would lose a top-level field. `others` are further reads from which its value may come. */
export function checkHiddenFields(reading: Reading, others: readonly Reading[], bodies: Bodies) {
  if (others.length === 0 && bodies.previous === undefined) return;
  const stored = parsed(reading.item);
  const [given, completed, previous] = [bodies.given, bodies.completed, bodies.previous].map(
    (body) => (typeof body === 'string' ? parse(body) : undefined),
  );
  if (!isRecord(stored) || !isRecord(completed)) return;
  for (const name of Object.keys(stored as object)) {
    const has = (value: unknown) => partAt(value, [name]) !== undefined;
    const refuse = (problem: string) =>
      invalid(`cannot write ${reading.item.key}, because ${fieldName([name])} ${problem}`);
    if (!has(completed) && has(reading.seen) && others.some(({ seen }) => !has(seen)))
      throw refuse(
        'would be lost, and not every schema that has read the key returns it; pass `put` the same schema object as the read that its value comes from',
      );
    const isKept = has(completed) && !has(given) && !has(reading.seen);
    if (isKept && bodies.previous !== undefined && !isSame(previous, completed, [name]))
      throw refuse(
        "would lose the change of this transaction's previous put; read the key again before this put",
      );
  }
}
