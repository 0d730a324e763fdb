/** What can be done with a whole folder: each makes a plan that its user looks at first. */
import { bytesOf, isBelow, movedName, shownName } from '../../core/names.ts';
import { clientOf } from '../../core/service.ts';
import type { Plan } from './plan.ts';
import type { Wish } from './steps.ts';
import { type Item, isSameValue, itemIn, itemOf } from './wire.ts';

/** A folder as it is at one revision, with whole values. */
interface Content {
  readonly items: ReadonlyMap<string, Item>;
  readonly revision: number;
}

/** `at` null: now. */
export async function readFolder(
  tenant: string,
  path: string,
  at: number | null = null,
): Promise<Content> {
  const options = at === null ? {} : { revision: at };
  const { items, revision } = await clientOf(tenant).list({ prefix: bytesOf(path) }, options);
  const named = items
    .map((item) => itemIn(item.toJSON()))
    .map((item) => [item.name, item] as const);
  return { items: new Map(named), revision };
}

/** What it takes to make keys as they shall be; null: gone. Equal ones need nothing. */
export function wishesFor(
  wanted: ReadonlyMap<string, Uint8Array | null>,
  now: ReadonlyMap<string, Item>,
): Wish[] {
  return [...wanted].flatMap(([name, after]) => {
    const before = now.get(name) ?? null;
    const isThere = after && before && isSameValue(before, itemOf(name, after, 0));
    return isThere || (!before && !after) ? [] : [{ name, before, after }];
  });
}

const bytesIn = ({ bytes }: Item): Uint8Array => bytes ?? new Uint8Array();

export async function planCopy(
  tenant: string,
  from: string,
  to: string,
  isMove: boolean,
): Promise<Plan> {
  const [source, target] = await Promise.all([readFolder(tenant, from), readFolder(tenant, to)]);
  const wanted = new Map<string, Uint8Array | null>();
  for (const [name, item] of source.items) wanted.set(movedName(name, from, to), bytesIn(item));
  if (isMove) for (const name of source.items.keys()) if (!wanted.has(name)) wanted.set(name, null);
  const wishes = wishesFor(wanted, new Map([...source.items, ...target.items]));
  // A key that moves still ends with its lease. A copy stays.
  const leaseOf = (name: string) =>
    isMove && isBelow(to, name) ? source.items.get(movedName(name, to, from))?.lease : null;
  return {
    title: `${isMove ? 'Move' : 'Copy'} ${shownName(from)} to ${shownName(to)}`,
    done: isMove ? 'Moved' : 'Copied',
    wishes: wishes.map((wish) => ({ ...wish, lease: leaseOf(wish.name) ?? null })),
    seenAt: Math.min(source.revision, target.revision),
    ...(isMove && { isMove, target: to }),
  };
}

export interface Place {
  readonly tenant: string;
  readonly path: string;
}

/** Makes `here` as `there`. `isSame`: also deletes what is only here. */
export async function planBring(here: Place, there: Place, isSame: boolean): Promise<Plan> {
  const [own, other] = await Promise.all([
    readFolder(here.tenant, here.path),
    readFolder(there.tenant, there.path),
  ]);
  const wanted = new Map<string, Uint8Array | null>();
  if (isSame) for (const name of own.items.keys()) wanted.set(name, null);
  for (const [name, item] of other.items)
    wanted.set(movedName(name, there.path, here.path), bytesIn(item));
  const name = `${shownName(there.path) || 'all keys'} in ${there.tenant}`;
  return {
    title: `Sync from ${name}`,
    done: `Synced from ${there.tenant}`,
    wishes: wishesFor(wanted, own.items),
    seenAt: own.revision,
  };
}

export async function planDelete(tenant: string, path: string): Promise<Plan> {
  const { items, revision } = await readFolder(tenant, path);
  return {
    title: `Delete ${shownName(path)}`,
    done: 'Deleted',
    wishes: wishesFor(new Map([...items.keys()].map((name) => [name, null])), items),
    seenAt: revision,
  };
}
