/**
 * Writes more changes in one transaction than a single list of operations allows. Each nested
 * transaction compares and writes one group of keys. If a key has changed, its group reads at a future
 * revision, which fails the whole transaction. So either everything is written, or nothing.
 *
 * `/v1/txn` takes 1,000 changes too, but the first such commit would end the tenant's rollback.
 */
import { nameToBytes } from '../../../core/names.ts';
import { baseOf, call, type RequestError } from '../../../core/service.ts';
import { expectedRevision, leaseAfter, type Mutation } from './steps.ts';

/** The lists of a transaction and of one nested in it may have 128 entries together. */
const groupSize = 64;
const futureRevision = String(Number.MAX_SAFE_INTEGER);

/** Returns the new revision, or null if one of the keys has changed. */
export async function writeLarge(
  tenant: string,
  mutations: readonly Mutation[],
): Promise<number | null> {
  const groups = Array.from({ length: Math.ceil(mutations.length / groupSize) }, (_, at) =>
    mutations.slice(at * groupSize, (at + 1) * groupSize),
  );
  const success = groups.map((group) => ({
    request_txn: {
      compare: group.map(comparison),
      success: group.map(operation),
      failure: [{ request_range: { key: keyIn(group[0] as Mutation), revision: futureRevision } }],
    },
  }));
  try {
    const { header } = await call<{ header: { revision: string } }>(`${baseOf(tenant)}/v3/kv/txn`, {
      method: 'POST',
      body: { success },
    });
    return Number(header.revision);
  } catch (error) {
    if ((error as RequestError).message.endsWith('is a future revision')) return null;
    throw error;
  }
}

const keyIn = ({ name }: Mutation): string => nameToBytes(name).toBase64();

const comparison = (mutation: Mutation): object => ({
  key: keyIn(mutation),
  target: 'MOD',
  mod_revision: String(expectedRevision(mutation)),
});

function operation(mutation: Mutation): object {
  const { before, after } = mutation;
  const key = keyIn(mutation);
  if (!after) return { request_delete_range: { key } };
  const lease = leaseAfter(mutation);
  const kept = lease === before?.lease ? { ignore_lease: true } : lease ? { lease } : {};
  return { request_put: { key, value: after.toBase64(), ...kept } };
}
