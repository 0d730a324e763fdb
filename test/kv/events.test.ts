/** The events that watches report for each change in the history (src/kv/reads/events.ts). */
import { create, fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { ReadChangesSchema } from '../../src/common/gen/history_pb.js';
import { EventSchema } from '../../src/common/gen/mvcc_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import type { Bounds } from '../../src/kv/common/bounds.ts';
import { beginning, endOf, type Position } from '../../src/kv/common/position.ts';
import { migrationRulesVersion } from '../../src/kv/common/rules-versions.ts';
import type { WatchChange } from '../../src/kv/reads/change-page.ts';
import { watchBounds } from '../../src/kv/reads/events.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { bytes, compact, del, Machine, set, text, txn, zero } from './support.ts';
import { Transfer } from './transfer.ts';

const put = (key: string) => ({
  request: { case: 'requestPut' as const, value: { key: bytes(key), value: bytes('v') } },
});

function formatEvent(machine: Machine, change: WatchChange, withPrevious = false): string {
  const { type, kv, prevKv } = fromBinary(EventSchema, machine.machine.event(change, withPrevious));
  const formatKv = (record: typeof kv) =>
    record
      ? `${text(record.key)}=${text(record.value)}@${record.modRevision}/${record.createRevision}v${record.version}`
      : '';
  return `${type === 1 ? 'del' : 'put'} ${formatKv(kv)}${prevKv ? ` was ${formatKv(prevKv)}` : ''}`;
}

/** Every change in pages of at most that many bytes. */
function all(machine: Machine, bytesMax: number, bounds: Bounds | null = null, from = beginning) {
  const { revision } = machine.machine;
  const found: WatchChange[] = [];
  for (let after: Position = from; after.rev < revision || after.sub < endOf(0).sub;) {
    const page = machine.machine.changes(after, revision, bytesMax, bounds);
    found.push(...page.changes);
    after = page.end;
  }
  return found;
}

function example(): Machine {
  const machine = new Machine();
  machine.apply(set('a', '1'));
  machine.apply(txn({ success: [put('b'), put('a'), put('c')] }));
  machine.apply(del({ key: bytes('a') }));
  machine.apply(set('a', '2'));
  return machine;
}

describe('the changes of a history', () => {
  it("are in history order, with etcd's revisions, versions and tombstones", () => {
    const machine = example();
    expect(all(machine, 1e6).map((change) => formatEvent(machine, change))).toEqual([
      'put a=1@2/2v1',
      'put b=v@3/3v1',
      'put a=v@3/2v2',
      'put c=v@3/3v1',
      'del a=@4/0v0',
      'put a=2@5/5v1',
    ]);
  });

  it.each([
    ['a', ''],
    ['b', 'c'],
    ['a', 'c'],
    ['b', '\0'],
    ['', '\0'],
    ['zz', ''],
  ])('are the same for an interval, whatever the size of a page: %j to %j', (key, end) => {
    const machine = example();
    const bounds = watchBounds(bytes(key), bytes(end));
    const inside = all(machine, 1e6).filter(
      ({ key: at }) =>
        text(at) >= text(bounds.start) && (bounds.end === null || text(at) < text(bounds.end)),
    );
    for (const bytesMax of [1, 3, 1e6]) expect(all(machine, bytesMax, bounds)).toEqual(inside);
  });

  it('can be resumed after any revision', () => {
    const machine = example();
    for (let rev = 0; rev <= 5; rev += 1)
      expect(all(machine, 2, null, endOf(rev)).map((change) => change.rev)).toEqual(
        [2, 3, 3, 3, 4, 5].filter((at) => at > rev),
      );
  });

  it('include the previous version unless it was compacted', () => {
    const machine = example();
    const previous = () => all(machine, 1e6).map((change) => formatEvent(machine, change, true));
    expect(previous()).toContain('put a=v@3/2v2 was a=1@2/2v1');
    expect(previous()).toContain('del a=@4/0v0 was a=v@3/2v2');
    expect(previous()).toContain('put a=2@5/5v1');
    machine.apply(compact(4));
    expect(previous()).toContain('del a=@4/0v0');
  });

  it('are complete from the compact revision on, including its tombstone', () => {
    const machine = example();
    machine.apply(compact(4));
    machine.compactAll();
    expect(all(machine, 1e6, null, endOf(3)).map((change) => formatEvent(machine, change))).toEqual(
      ['del a=@4/0v0', 'put a=2@5/5v1'],
    );
  });

  it('are scanned in bounded pages when almost none is in the interval', { tags: 'long' }, () => {
    const machine = new Machine();
    for (let n = 0; n < 60; n += 1)
      machine.apply(...Array.from({ length: 100 }, (_, k) => set(`k${n % 7}/${k}`)));
    machine.apply(set('z'));
    const bounds = watchBounds(bytes('y'), zero);
    const first = machine.machine.changes(beginning, machine.machine.revision, 1e6, bounds);
    expect(first.changes).toEqual([]);
    expect(first.end.rev).toBeLessThan(machine.machine.revision);
    expect(all(machine, 1e6, bounds).map(({ key }) => text(key))).toEqual(['z']);
  });
});

describe('a put and a delete of one key in a revision', () => {
  const nested = (op: object) => ({
    request: { case: 'requestTxn' as const, value: { success: [op] } },
  });
  const remove = (key: string, rangeEnd = new Uint8Array()) => ({
    request: { case: 'requestDeleteRange' as const, value: { key: bytes(key), rangeEnd } },
  });
  const commands = [
    set('a', '1'),
    set('z', '1'),
    txn({ success: [nested(put('a')), put('b'), nested(remove('a'))] }),
    txn({ success: [remove('z', zero), put('z')] }),
  ];
  const events = [
    'put a=v@4/2v2 was a=1@2/2v1',
    'put b=v@4/4v1',
    'del a=@4/0v0 was a=1@2/2v1',
    'del z=@5/0v0 was z=1@3/3v1',
    'put z=v@5/5v1',
  ];
  const eventsOf = (machine: Machine, key?: string) =>
    all(machine, 1, key ? watchBounds(bytes(key), new Uint8Array()) : null, endOf(3)).map(
      (change) => formatEvent(machine, change, true),
    );
  const applied = (machine = new Machine()) => {
    machine.apply(...commands);
    return machine;
  };
  const received = (from: Machine) => {
    const to = new Machine();
    from.machine.openSnapshot('s');
    new Transfer(from, to, 's', 1).run(() => to.reopen());
    return to;
  };
  const converted = (machine: Machine) => {
    while (machine.convertStep());
    return machine;
  };
  const inOldTables = () => applied(new Machine().rewriteAsRows());

  it.each([
    ['where it was applied', applied],
    ['after a snapshot', () => received(applied())],
    ['in the tables of 0.1.0', inOldTables],
    ['after their conversion', () => converted(inOldTables())],
  ])('are two events %s', (_, createMachine) => {
    const machine = createMachine();
    machine.reopen();
    expect(eventsOf(machine)).toEqual(events);
    for (const key of ['a', 'z'])
      expect(eventsOf(machine, key)).toEqual(events.filter((event) => event[4] === key));
    expect(machine.hash()).toBe(applied().hash());
  });

  it.each([false, true])('are two entries of the change log (descending: %s)', (descending) => {
    const request = create(ReadChangesSchema, { key: bytes('a'), descending });
    const page = drain(applied().machine.readChanges(request));
    const versions = page.ok && page.response.changes.map(({ kv }) => kv?.version);
    expect(versions).toEqual(descending ? [0n, 2n, 1n] : [1n, 2n, 0n]);
  });

  it('are one event at the compact revision, before and after its rows are deleted', () => {
    const machine = applied();
    machine.apply(compact(4));
    const before = eventsOf(machine, 'a');
    machine.compactAll();
    expect([before, eventsOf(machine, 'a')]).toEqual([['del a=@4/0v0'], ['del a=@4/0v0']]);
  });

  it('are one event under older rules', () => {
    const machine = new Machine();
    machine.applyEntry(encodeBatch(commands, migrationRulesVersion - 1));
    expect(eventsOf(machine)).toEqual([events[1], events[2], 'put z=v@5/5v1 was z=1@3/3v1']);
  });
});
