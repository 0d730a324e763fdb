/** Operations on a whole folder. Each returns a plan that the user reviews before it is written. */
import { isMetadataKey } from '../../../../client/adapters/metadata.ts';
import { displayName, movedName, nameToBytes } from '../../../core/names.ts';
import { clientOf } from '../../../core/service.ts';
import { pluralize } from '../../../shared/text.ts';
import { companionOf, isSameMetadata, metadataIn, ownerOf } from '../state/metadata.ts';
import { type Item, isSameValue, itemIn, itemOf } from '../state/wire.ts';
import { deadlineOf, replacement } from './expiry.ts';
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
type State = Pick<Mutation, 'after' | 'metadata' | 'lease' | 'move'> & {
  readonly expiresAtMs?: number | undefined;
};
type Wanted = [name: string, state: State];

/** A deadline is written as a TTL, so a copy's differs by the request's delay and the clocks' difference. */
const deadlineToleranceMs = 5_000;

/** Returns the mutations that give keys their `wanted` states. A key's last entry counts. */
function mutationsFor(wanted: readonly Wanted[], now: Items): Mutation[] {
  const mutations = [...new Map(wanted)].flatMap(([name, { expiresAtMs, ...state }]) => {
    const [before = null, stored] = [now.get(name), now.get(companionOf(name))];
    const { after, metadata } = state;
    const oldMetadata = metadataIn(before, stored);
    const isUnchanged =
      after &&
      before &&
      (expiresAtMs
        ? Math.abs((deadlineOf(before) ?? 0) - expiresAtMs) < deadlineToleranceMs
        : leaseAfter({ name, before, ...state }) === before.lease) &&
      isSameValue(before, itemOf(name, after, 0)) &&
      isSameMetadata(oldMetadata, metadata);
    if (isUnchanged) return [];
    if (!after || !expiresAtMs) return withCompanion({ name, before, ...state }, stored);
    const key = nameToBytes(name);
    const entry = { key, value: after, expiresAtMs, metadata: metadata ?? undefined };
    return replacement(name, entry, before, oldMetadata ?? undefined);
  });
  const companions = new Set(
    mutations.map(({ name, companion, attributes }) =>
      attributes ? companionOf(name) : companion?.name,
    ),
  );
  return mutations.filter(({ name }) => !companions.has(name));
}

/** A companion is deleted with its key, so only outdated companions need entries of their own. */
const deletionsOf = (items: Items): Wanted[] =>
  [...items]
    .filter(
      ([name, item]) => !isMetadataKey(name) || metadataIn(items.get(ownerOf(name)), item) === null,
    )
    .map(([name]) => [name, { after: null }]);

/** Such a key belongs to a running client, for example as its lock, and a copy would outlive that. */
const isHeld = ({ lease, expiresAt }: Item): boolean => lease !== null && expiresAt === undefined;

function heldNotes(items: Items): string[] {
  const { length } = [...items.values()].filter(
    (item) => isHeld(item) && !isMetadataKey(item.name),
  );
  const keys = pluralize(length, 'key belongs to a lease', 'keys belong to leases');
  return length > 0 ? [`${keys}, as locks do, and will not be copied.`] : [];
}

function copiesOf(items: Items, from: string, to: string, isMove = false): Wanted[] {
  // If the folders overlap, a key can take the place of another key that moves too.
  const lastTargetOf = (name: string): string =>
    items.has(name) ? lastTargetOf(movedName(name, from, to)) : name;
  return [...items]
    .filter(([name, item]) => !isMetadataKey(name) && (isMove || !isHeld(item)))
    .map(([name, item]) => {
      const metadata = metadataIn(item, items.get(companionOf(name)));
      const after = item.bytes ?? new Uint8Array();
      // A moved key keeps its lease, and a copy gets the same deadline.
      const expiry = isMove
        ? { lease: item.lease, move: { from: name, chain: lastTargetOf(name) } }
        : { lease: null, expiresAtMs: deadlineOf(item) };
      return [movedName(name, from, to), { after, metadata, ...expiry }];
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
    hasCompanions: true,
    ...(isMove ? { isMove, target: to } : { notes: heldNotes(source.items) }),
  };
}

interface FolderLocation {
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
  const isExtra = ([name]: Wanted) =>
    deletesExtra && !sourceContent.items.has(movedName(name, destination.path, source.path));
  const wanted = [
    ...deletionsOf(destinationContent.items).filter(isExtra),
    ...copiesOf(sourceContent.items, source.path, destination.path),
  ];
  const name = `${displayName(source.path) || 'all keys'} in ${source.tenant}`;
  return {
    title: `Sync from ${name}`,
    done: `Synced from ${source.tenant}`,
    mutations: mutationsFor(wanted, destinationContent.items),
    hasCompanions: true,
    notes: heldNotes(sourceContent.items),
  };
}

export async function planDelete(tenant: string, path: string): Promise<Plan> {
  const { items } = await readFolder(tenant, path);
  return {
    title: `Delete ${displayName(path)}`,
    done: 'Deleted',
    mutations: mutationsFor(deletionsOf(items), items),
    hasCompanions: true,
  };
}
