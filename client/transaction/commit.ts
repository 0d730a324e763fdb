/** Builds the commit of a transaction, whose comparisons check that all its reads are still true. */
import { type Failure, QuorateError } from '../errors.ts';
import type { WireItem } from '../item.ts';
import type { WireTxnResult } from '../txn.ts';
import { warnOnce } from '../warn.ts';
import { type Bounds, type KeyId, keyWithId, rangeOf, textOf } from './keys.ts';
import { pageOf, type Snapshot } from './snapshot.ts';
import type { Write } from './writes.ts';

export interface Reads {
  /** The `mod_revision` of each key that was read or listed, or 0 if it was missing. */
  readonly keys: Map<KeyId, number>;
  /** The listed ranges, each with the keys that it has in the snapshot. */
  readonly ranges: Map<string, { readonly bounds: Bounds; readonly ids: readonly KeyId[] }>;
  /** The keys that must not exist, although the callback need not have read them. */
  readonly created: Set<KeyId>;
}

/** A warning is logged above this number of comparisons. */
const comparisonsWarned = 100;
/**
 * The service stores the commit's response for retries, and refuses one above 16 KiB. The rest is
 * left for the keys that others have inserted.
 */
const probeBytesMax = 12_288;
/** Each key in a response counts this many bytes besides its length. */
const itemBytes = 128;

/** A key that was read has changed, which may be unknown. Or none has, but a key that it creates exists. */
type Failed = { readonly key: string | undefined } | { readonly existing: WireItem };

/** Returns null if the transaction has committed. */
export async function commit(
  snapshot: Snapshot,
  { keys, ranges, created }: Reads,
  writes: ReadonlyMap<KeyId, Write>,
  countMax: number,
): Promise<Failed | null> {
  const { revision = 0 } = snapshot;
  const reads: Check[] = [
    ...Array.from(keys, ([id, value]) => checkOf(id, value)),
    ...Array.from(ranges.values(), (range) => ({
      compare: { ...rangeOf(range.bounds), op: '<', value: revision + 1 },
      ...range,
      limit: range.ids.length + 1,
    })),
  ];
  const absences = [...created].filter((id) => keys.get(id) !== 0).map((id) => checkOf(id, 0));
  const checks = [...reads, ...absences];
  checkCounts(checks.length, writes.size, countMax);

  // If the commit fails, it lists the keys of as many comparisons as fit, without their values.
  let bytes = 0;
  const probes = checks.filter(({ ids, limit }) => {
    bytes += limit * itemBytes + ids.join('').length / 2;
    return bytes <= probeBytesMax;
  });
  const then = Array.from(writes, ([id, write]) => ({
    ...write,
    key: keyWithId(id),
    // The service cannot keep the lease of a missing key.
    ...('lease' in write &&
      write.lease === 'keep' &&
      (keys.get(id) === 0 || created.has(id)) && { lease: undefined }),
  }));
  let response: WireTxnResult;
  try {
    response = await snapshot.send({
      compare: checks.map(compareOf),
      then,
      else: probes.map(probeOf),
      all_or_nothing: then.some(({ type }) => type === 'increment'),
    });
  } catch (error) {
    // Only the lists in `else` return keys.
    const { code, outcome } = Object(error);
    if (code === 'reply-too-large' && outcome === 'not-applied') return { key: undefined };
    throw error;
  }
  if (response.succeeded) return null;
  if (response.exceeded) throw limitPassed(then, response);
  for (const [at, { items }] of response.results.slice(0, reads.length).map(pageOf).entries()) {
    const newer = items.find((item) => item.mod_revision > revision);
    const compare = probes[at]?.compare;
    if (newer) return { key: newer.key };
    if (compare?.key && compare.value > 0 && items.length === 0)
      return { key: textOf(compare.key) };
  }
  const probed = response.results.slice(reads.length);
  const results =
    probed.length === absences.length ? probed : await probeAbsences(snapshot, reads, absences);
  const [existing] = results.flatMap((result) => pageOf(result).items);
  return existing ? { existing } : { key: undefined };
}

/** For a commit whose probes did not cover every comparison. Returns no results if a read has changed. */
async function probeAbsences(
  snapshot: Snapshot,
  reads: readonly Check[],
  absences: readonly Check[],
) {
  const then = absences.map(probeOf);
  return (await snapshot.send({ compare: reads.map(compareOf), then })).results;
}

/** A comparison, and the list that shows whether it has failed. */
interface Check {
  readonly compare: { readonly key?: string | Uint8Array; readonly value: number };
  readonly bounds: Bounds;
  readonly ids: readonly KeyId[];
  readonly limit: number;
}

function checkOf(id: KeyId, value: number): Check {
  const compare = { key: keyWithId(id), value };
  return { compare, bounds: { start: id, end: `${id}00` }, ids: [id], limit: 1 };
}

const compareOf = ({ compare }: Check) => ({ ...compare, target: 'mod_revision' });
const probeOf = ({ bounds, limit }: Check) => ({
  type: 'list',
  ...rangeOf(bounds),
  limit,
  keys_only: true,
});

export function keyExists({ key, mod_revision }: WireItem): Failure {
  const code = 'precondition-failed';
  const details = { key, current_revision: mod_revision };
  return {
    code,
    status: 412,
    message: `${code}: ${key} already exists; nothing was written`,
    details,
  };
}

function checkCounts(comparisons: number, writes: number, countMax: number): void {
  const rule = `A commit can have ${countMax} writes and ${countMax} comparisons, one for each range and for each key that was read, listed or created`;
  if (Math.max(comparisons, writes) > countMax)
    throw tooLarge(`the transaction has ${writes} writes and ${comparisons} comparisons. ${rule}`);
  if (comparisons > comparisonsWarned)
    warnOnce(
      `a transaction has ${comparisons} comparisons, and will fail if its data grows. ${rule}`,
      'comparisons',
    );
}

export function tooLarge(reason: string): QuorateError {
  const code = 'txn-too-large';
  return new QuorateError({ code, status: 413, message: `${code}: ${reason}` });
}

/** The response has one result for each increment. */
function limitPassed(
  operations: readonly { readonly type: string; readonly key: string | Uint8Array }[],
  { results }: WireTxnResult,
): QuorateError {
  const counters = results as readonly { readonly exceeded: boolean; readonly value: number }[];
  const at = counters.findIndex(({ exceeded }) => exceeded);
  const key = textOf(operations.filter(({ type }) => type === 'increment')[at]?.key ?? '');
  const value = counters[at]?.value;
  return new QuorateError({
    code: 'counter-limit',
    message: `counter-limit: ${key} is ${value}, and would pass its min or max; nothing was written`,
    details: { key, value },
  });
}
