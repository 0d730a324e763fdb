/** A fixed lease may end early once no readable revision has a key with it. */
import { describe, expect, it } from 'vitest';
import { deadlineRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { bytes, del, set, zero } from './support.ts';
import { attach, leasesOf, revert, TimedMachine } from './timed-machine.ts';
import { Transfer } from './transfer.ts';

const hourMs = 3_600_000;
const end = (...unusedIds: bigint[]) => encodeCommand({ case: 'expire', value: { unusedIds } });
const unusedIn = (m: TimedMachine) => [...m.machine.unusedLeases()].flat().map(BigInt).sort();
const remove = (key: string) => del({ key: bytes(key) });

function compact(m: TimedMachine, revision = m.machine.revision): void {
  m.ok('compact', encodeCommand({ case: 'compact', value: { revision: BigInt(revision) } }));
}

function copyOf(m: TimedMachine): TimedMachine {
  const copy = new TimedMachine();
  m.machine.openSnapshot('copy');
  new Transfer(m, copy, 'copy').run();
  m.machine.closeSnapshot();
  return copy;
}

describe.each<[string, (m: TimedMachine) => TimedMachine]>([
  ['the first member', (m) => m],
  ['a member that got a snapshot', copyOf],
])('on %s', (_, memberOf) => {
  it.each<[string, string, (lease: bigint) => Uint8Array[]]>([
    ['deleted', 'k', () => [remove('k')]],
    ['long and deleted', 'k'.repeat(300), () => [remove('k'.repeat(300))]],
    ['put without a TTL', 'k', () => [set('k')]],
    ['moved and deleted', 'k', (lease) => [attach('other', lease), remove('k'), remove('other')]],
  ])('the lease of a key that is %s is unused once that is compacted', (_, key, changes) => {
    const first = new TimedMachine();
    const [lease, live] = [first.put(key, hourMs), first.put('live', hourMs)];
    first.apply(...changes(lease));
    const lost = first.machine.revision;
    first.apply(set(key), ...Array.from({ length: 600 }, () => set('busy')));
    const m = memberOf(first);
    expect(unusedIn(m)).toEqual([]);
    compact(m, lost - 1);
    expect(unusedIn(m)).toEqual([]);
    compact(m, lost);
    expect(unusedIn(m)).toEqual([lease]);
    expect(m.ok('expire', end(lease)).count).toBe(1);
    expect(leasesOf(m)).toEqual([live]);
  });

  it('a revert to the compact revision finds its lease behind a long history', () => {
    const first = new TimedMachine();
    first.put('k', hourMs, 'old');
    compact(first);
    first.apply(...Array.from({ length: 600 }, () => set('busy')), remove('k'));
    const m = memberOf(first);
    expect(unusedIn(m)).toEqual([]);
    m.ok('revert', revert(m.machine.compactRevision));
    expect(m.contents()).toEqual(['k=old']);
  });

  it('many leases are found in batches', { tags: 'long' }, () => {
    const first = new TimedMachine();
    for (let n = 0; n < 1_300; n += 1) first.put(`k${n}`, hourMs + n);
    first.apply(del({ key: zero, rangeEnd: zero }));
    compact(first);
    const m = memberOf(first);
    const counts = [];
    for (const ids of m.machine.unusedLeases())
      if (ids.length > 0) counts.push(m.ok('expire', end(...ids.map(BigInt))).count);
    expect([counts, leasesOf(m)]).toEqual([[1_024, 276], []]);
  });
});

it('a lease stays if a key was attached after the search, and under older rules', () => {
  const m = new TimedMachine();
  const lease = m.put('k', hourMs);
  m.apply(remove('k'));
  m.applyEntry(m.entryOf([end(lease)], deadlineRulesVersion));
  m.apply(attach('k', lease), end(lease));
  expect([m.contents(), leasesOf(m)]).toEqual([['k='], [lease]]);
});
