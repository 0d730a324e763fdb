/** Operations on a whole folder. Each returns a plan that the user reviews before it is written. */
import { isMetadataKey } from '../../../../client/adapters/metadata.ts';
import { displayName, movedName, nameToBytes } from '../../../core/names.ts';
import { clientOf } from '../../../core/service.ts';
import { companionOf, isSameMetadata, metadataIn, ownerOf } from '../state/metadata.ts';
import { type Item, isSameValue, itemIn, itemOf } from '../state/wire.ts';
import { withCompanion } from './metadata.ts';
import type { Plan } from './plan.ts';
import { leaseAfter, type Mutation } from './steps.ts';

/** The keys of a folder at one revision, with their full values. */
interface FolderContent {
  readonly items: ReadonlyMap<string, Item>;
  readonly revision: number;
}

async function readFolder(tenant: string, path: string): Promise<FolderContent> {
  const { items, revision } = await clientOf(tenant).list({ prefix: nameToBytes(path) });
  const named = items
    .map((item) => itemIn(item.toJSON()))
    .map((item) => [item.name, item] as const);
  return { items: new Map(named), revision };
}

type Items = FolderContent['items'];
type Wanted = [name: string, state: Pick<Mutation, 'after' | 'metadata' | 'lease' | 'move'>];

/** Returns the mutations that give keys their `wanted` states. A key's last entry counts. */
function mutationsFor(wanted: readonly Wanted[], now: Items): Mutation[] {
  const mutations = [...new Map(wanted)].flatMap(([name, state]) => {
    const [before = null, stored] = [now.get(name), now.get(companionOf(name))];
    const isUnchanged =
      state.after &&
      before &&
      leaseAfter({ name, before, ...state }) === before.lease &&
      isSameValue(before, itemOf(name, state.after, 0)) &&
      isSameMetadata(metadataIn(before, stored), state.metadata);
    return isUnchanged ? [] : withCompanion({ name, before, ...state }, stored);
  });
  const companions = new Set(mutations.map(({ companion }) => companion?.name));
  return mutations.filter(({ name }) => !companions.has(name));
}

/** A companion is deleted with its key, so only outdated companions need entries of their own. */
const deletionsOf = (items: Items): Wanted[] =>
  [...items]
    .filter(
      ([name, item]) => !isMetadataKey(name) || metadataIn(items.get(ownerOf(name)), item) === null,
    )
    .map(([name]) => [name, { after: null }]);

function copiesOf(items: Items, from: string, to: string, isMove = false): Wanted[] {
  // If the folders overlap, a key can take the place of another key that moves too.
  const lastTargetOf = (name: string): string =>
    items.has(name) ? lastTargetOf(movedName(name, from, to)) : name;
  return [...items]
    .filter(([name]) => !isMetadataKey(name))
    .map(([name, item]) => {
      const metadata = metadataIn(item, items.get(companionOf(name)));
      const after = item.bytes ?? new Uint8Array();
      // A moved key keeps its lease, but a copy does not get it.
      const moved = isMove && {
        lease: item.lease,
        move: { from: name, chain: lastTargetOf(name) },
      };
      return [movedName(name, from, to), { after, metadata, ...moved }];
    });
}

export async function planCopy(
  tenant: string,
  from: string,
  to: string,
  isMove: boolean,
): Promise<Plan> {
  const [source, target] = await Promise.all([readFolder(tenant, from), readFolder(tenant, to)]);
  const copies = copiesOf(source.items, from, to, isMove);
  const moves = new Map(copies.map(([, { move }]) => [move?.from, move]));
  const deletions = deletionsOf(source.items).map(([name, state]): Wanted => {
    const move = moves.get(name);
    return [name, { ...state, ...(move && { move }) }];
  });
  // The copies come first in the preview, and also win if the folders overlap.
  const wanted = isMove ? [...copies, ...deletions, ...copies] : copies;
  return {
    title: `${isMove ? 'Move' : 'Copy'} ${displayName(from)} to ${displayName(to)}`,
    done: isMove ? 'Moved' : 'Copied',
    mutations: mutationsFor(wanted, new Map([...source.items, ...target.items])),
    seenAt: Math.min(source.revision, target.revision),
    ...(isMove && { isMove, target: to }),
  };
}

export interface FolderLocation {
  readonly tenant: string;
  readonly path: string;
}

/**
 * Plans to copy the keys of `source` to `destination`. With `deletesExtra`, keys that exist only in
 * `destination` are deleted.
 */
export async function planSync(
  destination: FolderLocation,
  source: FolderLocation,
  deletesExtra: boolean,
): Promise<Plan> {
  const [destinationContent, sourceContent] = await Promise.all([
    readFolder(destination.tenant, destination.path),
    readFolder(source.tenant, source.path),
  ]);
  // In an open deployment, a tenant that does not exist reads as an empty one, at revision 1.
  if (sourceContent.revision <= 1)
    throw new Error(`the tenant ${source.tenant} does not exist, or has never had any keys`);
  if (sourceContent.items.size === 0)
    throw new Error(
      `${source.tenant} has no keys${source.path && ` in ${displayName(source.path)}`}`,
    );
  const wanted = [
    ...(deletesExtra ? deletionsOf(destinationContent.items) : []),
    ...copiesOf(sourceContent.items, source.path, destination.path),
  ];
  const name = `${displayName(source.path) || 'all keys'} in ${source.tenant}`;
  return {
    title: `Sync from ${name}`,
    done: `Synced from ${source.tenant}`,
    mutations: mutationsFor(wanted, destinationContent.items),
    seenAt: destinationContent.revision,
  };
}

export async function planDelete(tenant: string, path: string): Promise<Plan> {
  const { items, revision } = await readFolder(tenant, path);
  return {
    title: `Delete ${displayName(path)}`,
    done: 'Deleted',
    mutations: mutationsFor(deletionsOf(items), items),
    seenAt: revision,
  };
}
