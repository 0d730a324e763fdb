/**
 * Writes more changes in one transaction than a single list of operations allows. Nested
 * transactions do the writes, and range comparisons check that no key has changed since it was
 * read. A put that keeps a key's lease fails the whole transaction if the key was deleted. So
 * either everything is written, or nothing.
 */
import { nameToBytes } from '../../../core/names.ts';
import { baseOf, call, isRetryable, type RequestError } from '../../../core/service.ts';
import { leaseAfter, type Mutation, sortByKey } from './steps.ts';

/** The lists of a transaction and of one nested in it may have 128 entries together. */
const listMax = 64;

interface TxnResponse {
  readonly header: { readonly revision: string };
  readonly succeeded?: boolean;
}

/** Returns the new revision, or null if a key has changed since `seenAt`. */
export async function writeLarge(
  tenant: string,
  mutations: readonly Mutation[],
  seenAt: number,
): Promise<number | null> {
  const sorted = sortByKey(mutations);
  const groupSize = Math.ceil(sorted.length / listMax);
  // Each group's comparison covers the range from its first key to its last.
  const groups = Array.from({ length: Math.ceil(sorted.length / groupSize) }, (_, at) =>
    sorted.slice(at * groupSize, (at + 1) * groupSize),
  );
  const body = {
    compare: groups.map((group) => ({
      key: keyIn(group[0]),
      range_end: Uint8Array.of(...nameToBytes(group.at(-1)?.name ?? ''), 0).toBase64(),
      target: 'MOD',
      result: 'LESS',
      mod_revision: String(seenAt + 1),
    })),
    success: groups.map((group) => ({
      request_txn: { success: group.map(operation) },
    })),
  };
  try {
    const url = `${baseOf(tenant)}/v3/kv/txn`;
    const { header, succeeded } = await call<TxnResponse>(url, { method: 'POST', body });
    return succeeded ? Number(header.revision) : null;
  } catch (error) {
    const fault = error as RequestError;
    if (fault.message.includes('key not found')) return null;
    throw isRetryable(fault) ? Object.assign(fault, { outcome: 'unknown' }) : fault;
  }
}

const keyIn = (mutation: Mutation | undefined): string =>
  nameToBytes(mutation?.name ?? '').toBase64();

function operation(mutation: Mutation): object {
  const { before, after } = mutation;
  const key = keyIn(mutation);
  if (!after) return { request_delete_range: { key } };
  const lease = leaseAfter(mutation);
  const kept = lease === before?.lease ? { ignore_lease: true } : lease ? { lease } : {};
  return { request_put: { key, value: after.toBase64(), ...kept } };
}
