/** Keeps metadata with its key. A write of the value alone would make the companion key outdated. */
import { writesOf } from '../../../../client/adapters/metadata.ts';
import { nameOf, nameToBytes } from '../../../core/names.ts';
import { clientOf, type RequestError } from '../../../core/service.ts';
import { companionOf, isSameMetadata, metadataIn } from '../state/metadata.ts';
import { type Item, itemIn } from '../state/wire.ts';
import { leaseAfter, type Mutation } from './steps.ts';

/** Adds the change of the companion key, if one is needed. `stored` is that key's current state. */
export function withCompanion(mutation: Mutation, stored: Item | null | undefined): Mutation {
  const { name, before, after } = mutation;
  const current = metadataIn(before, stored);
  const { metadata = current } = mutation;
  const write = after && writesOf({ key: '', value: after, metadata })[1];
  const record = write?.type === 'put' ? new TextEncoder().encode(write.value as string) : null;
  if (current === null && !record) return mutation;
  const lease = leaseAfter(mutation);
  const state =
    stored && current !== null
      ? { before: stored, ...(lease !== before?.lease && { lease }) }
      : { before: null, replaces: stored?.revision ?? 0, lease };
  return { ...mutation, companion: { name: companionOf(name), after: record, ...state } };
}

/** Reads the companions just before the write, so that it keeps the newest metadata. */
export async function withCompanions(
  tenant: string,
  mutations: readonly Mutation[],
): Promise<Mutation[]> {
  const open = mutations.filter(
    ({ before, metadata = null, companion, attributes }) =>
      (before || metadata !== null) && !companion && !attributes,
  );
  const names = open.map(({ name }) => companionOf(name));
  const stored = await read(tenant, names).catch((error: RequestError) => {
    // A user who has access to single keys has no access to their metadata.
    if (error.code === 'permission-denied') return [];
    throw error;
  });
  const closed = new Map(open.map((mutation, i) => [mutation, withCompanion(mutation, stored[i])]));
  return mutations.map((mutation) => closed.get(mutation) ?? mutation);
}

/**
 * A revert skips a companion that has not changed, which is then older than its restored key. Returns
 * the changes that give the keys of the revert at `revision` the metadata that they had at `at`.
 */
export async function repairsAfterRevert(
  { tenant, path, at }: { readonly tenant: string; readonly path: string; readonly at: number },
  revision: number,
): Promise<Mutation[]> {
  const range = { prefix: nameToBytes(path), from: revision, to: revision, keysOnly: true };
  const written = new Set<string>();
  for await (const { events } of clientOf(tenant).changes(range))
    for (const event of events) if (event.type === 'put') written.add(nameOf(event.item.keyBytes));
  const alone = [...written].filter((name) => !written.has(companionOf(name)));
  const companions = await read(tenant, alone.map(companionOf), at);
  const pairs = alone.flatMap((name, i) => (companions[i] ? [name, companionOf(name)] : []));
  const [past, now] = await Promise.all([read(tenant, pairs, at), read(tenant, pairs, revision)]);
  return now.flatMap((before, i) => {
    if (i % 2 === 1 || !before) return [];
    const metadata = metadataIn(past[i], past[i + 1]);
    if (isSameMetadata(metadata, metadataIn(before, now[i + 1]))) return [];
    return withCompanion({ name: before.name, before, after: before.bytes, metadata }, now[i + 1]);
  });
}

export async function read(tenant: string, names: readonly string[], revision?: number) {
  const items = await clientOf(tenant).getMany(names.map(nameToBytes), { revision });
  return items.map((item) => item && itemIn(item.toJSON()));
}
