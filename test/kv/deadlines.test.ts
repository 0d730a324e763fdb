import { fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it, vi } from 'vitest';
import { EtcdLeaseSchema } from '../../src/common/gen/etcd_file_pb.js';
import { Compare_CompareResult as Result } from '../../src/common/gen/rpc_pb.js';
import { deadlineOf, expiryOf, fixedLeaseId } from '../../src/common/keys/fixed-leases.ts';
import { FixedLeases } from '../../src/kv/state/fixed-leases.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { bucketsOf, save } from '../etcd/etcd-file/support.ts';
import { Random } from '../support/random.ts';
import { CORRUPT, NOSPACE, raise } from './maintenance.ts';
import { bytes, del, grant, Machine, revoke, set, text, txn, zero } from './support.ts';
import { attach, leasesOf, revert, start, TimedMachine, ttlPut } from './timed-machine.ts';
import { clearAll, Transfer } from './transfer.ts';

const sweep = (limit = 1_000) =>
  encodeCommand({ case: 'expire', value: { limit, untilMs: 2n ** 50n } });
const convert = (...ids: bigint[]) => encodeCommand({ case: 'leaseConvert', value: { ids } });
const expiriesOf = (m: Machine) => m.range({ key: zero, rangeEnd: zero }).kvs.map(expiryOf);

function rowsOf(m: Machine): unknown {
  m.machine.saveProgress();
  return m.sql.first(
    'SELECT (SELECT count(*) FROM kv_record) + (SELECT count(*) FROM kv_lease_key)',
  )?.[0];
}

describe('rule 21: a key is deleted through the log before anyone sees it overdue', () => {
  it('a key is deleted at its deadline, and not before', () => {
    const m = new TimedMachine();
    m.put('a', 100);
    expect(expiriesOf(m)).toEqual([start + 100]);
    m.time += 99;
    expect(m.ok('expire', sweep()).count).toBe(0);
    m.time += 1;
    expect(m.ok('expire', sweep()).count).toBe(1);
    expect([m.contents(), m.contents(2), rowsOf(m)]).toEqual([[], ['a='], 0]);
  });

  it.each([
    ['one key', {}],
    ['a range', { rangeEnd: zero }],
  ])('a condition on %s does not see an overdue key', (_, range) => {
    const m = new TimedMachine();
    m.put('a', 100);
    const exists = txn({ compare: [{ key: bytes('a'), result: Result.GREATER, ...range }] });
    m.time += 99;
    expect(m.ok('txn', exists).succeeded).toBe(true);
    m.time += 1;
    expect(m.ok('txn', exists).succeeded).toBe(false);
    m.time = start;
    expect(m.ok('txn', exists).succeeded).toBe(false);
  });

  it('one entry from a wrong clock does not affect later ones', () => {
    const m = new TimedMachine();
    m.time += 1e9;
    m.apply(set('other'));
    m.time = start;
    expect(deadlineOf(String(m.put('a', 100)))).toBe(start + 100);
  });

  it('an entry that has deleted an overdue key ends in the same turn', () => {
    const m = new TimedMachine();
    m.apply(ttlPut('a', 100), set('b'));
    m.time += 100;
    expect(m.machine.applyPart(2, m.entryOf([del({ key: zero, rangeEnd: zero })]), 1).ok).toBe(
      true,
    );
  });

  it('during a mass expiry, only a write over a large range is refused', () => {
    const m = new TimedMachine({ overdueChecks: 3 });
    m.apply(...[...'abcdefgh'].map((key) => ttlPut(key, 100)));
    m.time += 100;
    expect(m.error(del({ key: zero, rangeEnd: zero }))).toBe('TooManyRequests');
    expect(m.ok('deleteRange', del({ key: bytes('a'), rangeEnd: bytes('c') })).deleted).toBe(0n);
    expect(m.ok('ttlPut', ttlPut('h', 100)).created).toBe(true);
  });

  it('a keep-alive does not revive an overdue key', () => {
    const m = new TimedMachine();
    const [early, late] = [m.put('a', 100), m.put('b', 2_500)];
    m.time += 100;
    m.apply(convert(early, late));
    m.time += 10_000;
    m.apply(sweep());
    expect([m.contents(), expiriesOf(m), m.leaseKeys(late)]).toEqual([['b='], [null], ['b']]);
    expect(m.machine.lease(late)?.ttl).toBe(3);
  });
});

it('older rules refuse a put with a TTL', () => {
  const m = new TimedMachine();
  expect(m.applyEntry(m.entryOf([ttlPut('a', 100)], 16))).toEqual([
    { ok: false, error: 'NotCapable' },
  ]);
});

it('refuses a TTL that is too large, and a grant of the same ID', () => {
  const m = new TimedMachine();
  expect(m.error(ttlPut('a', 9e12 + 1))).toBe('LeaseTTLTooLarge');
  expect(m.error(grant(m.put('a', 9e12)))).toBe('LeaseExist');
});

it('no alarm blocks an expiry', () => {
  const m = new TimedMachine();
  m.apply(ttlPut('a', 100), raise(NOSPACE), raise(CORRUPT));
  m.time += 100;
  expect(m.ok('expire', sweep()).count).toBe(1);
});

it('a refresh ends the previous lease unless it is shared', () => {
  const m = new TimedMachine();
  const shared = m.put('a', 1_000);
  m.apply(attach('b', shared));
  m.apply(...Array.from({ length: 500 }, () => ttlPut('a', 2_000)));
  const last = m.put('a', 3_000);
  expect(leasesOf(m)).toEqual([shared, last]);
  m.apply(revoke(shared));
  expect([m.contents(), rowsOf(m)]).toEqual([['a='], 1]);
});

it('a lease with more keys than an entry may change expires in steps', () => {
  const m = new TimedMachine({ changes: 2 });
  const lease = m.put('c', 100);
  for (const key of 'abde') m.apply(attach(key, lease));
  m.time += 100;
  expect(m.error(del({ key: bytes('e') }))).toBe('TooManyRequests');
  expect([1, 2].map(() => m.ok('expire', sweep()).count)).toEqual([0, 1]);
  expect([m.contents(), rowsOf(m)]).toEqual([[], 0]);
});

it('an export to etcd has the time that each lease has left', async () => {
  const m = new TimedMachine();
  const hourMs = 3_600_000;
  m.time = Date.now() - 2 * hourMs;
  m.apply(ttlPut('overdue', hourMs), ttlPut('live', 5 * hourMs));
  const { lease = [] } = await bucketsOf((await save(m)).bytes, ['lease']);
  const [overdue, live] = lease.map(([, data]) => Number(fromBinary(EtcdLeaseSchema, data).ttl));
  expect([overdue, Math.round((live ?? 0) / 3_600)]).toEqual([1, 3]);
});

describe('an earlier revision', () => {
  function history() {
    const m = new TimedMachine();
    for (const key of ['deleted', 'refreshed']) m.put(key, 1_000, 'old');
    for (const key of ['overdue', 'overdue refreshed']) m.put(key, 100);
    const revoked = m.put('revoked', 1_000);
    const { revision } = m.machine;
    m.apply(ttlPut('refreshed', 5_000, 'new'), ttlPut('overdue refreshed', 5_000), revoke(revoked));
    m.apply(del({ key: zero, rangeEnd: zero }));
    m.time += 100;
    return { m, revision };
  }

  function expectOldKeys(m: TimedMachine): void {
    expect(m.contents()).toEqual(['deleted=old', 'refreshed=old']);
    expect(expiriesOf(m)).toEqual([start + 1_000, start + 1_000]);
    m.time = start + 1_000;
    m.apply(sweep());
    expect(m.contents()).toEqual([]);
  }

  it('is reverted with its deadlines', () => {
    const { m, revision } = history();
    m.ok('revert', revert(revision));
    expectOldKeys(m);
  });

  it('is restored with its deadlines', () => {
    const { m, revision } = history();
    m.apply(sweep());
    const restored = restore(m, revision);
    restored.time = m.time;
    restored.apply(sweep());
    expectOldKeys(restored);
  });

  it('is restored with its refreshed keys although the clock was once fast', () => {
    const m = new TimedMachine();
    m.time += 86_400_000;
    m.apply(sweep());
    m.time = start;
    m.put('session', 1_000, 'old');
    const { revision } = m.machine;
    m.put('session', 5_000, 'new');
    const restored = restore(m, revision);
    restored.apply(sweep());
    expect([restored.contents(), expiriesOf(restored)]).toEqual([['session=old'], [start + 1_000]]);
  });

  function restore(m: TimedMachine, revision: number): TimedMachine {
    const [backup] = m.machine.backups;
    backup?.begin('past', revision);
    m.machine.readChunk = (...args) => backup?.read(...args) ?? null;
    const restored = new TimedMachine();
    new Transfer(m, restored, 'past').run();
    return restored;
  }

  function expectRecovered(m: TimedMachine, revision: number, contents: string[]): void {
    expect(restore(m, revision).contents()).toEqual(contents);
    m.apply(del({ key: zero, rangeEnd: zero }), revert(revision));
    expect(m.contents()).toEqual(contents);
  }

  it('lacks a key whose lease outlived a refresh and ended later', () => {
    const m = new TimedMachine();
    const [shared, renewed] = [m.put('shared', 1_000), m.put('renewed', 1_000)];
    // One in 1,000 random IDs looks like this.
    const ordinary = BigInt(fixedLeaseId(2 * start, bytes('ordinary'), 0));
    m.apply(attach('b', shared), convert(renewed), grant(ordinary), attach('ordinary', ordinary));
    const { revision } = m.machine;
    for (const key of ['shared', 'renewed', 'ordinary']) m.put(key, 5_000);
    m.apply(revoke(shared), revoke(renewed), revoke(ordinary));
    expectRecovered(m, revision, []);
  });

  it.each([
    [17, 0, []],
    [18, 0, ['a=good']],
    [18, 100, ['a=good']],
  ])('under rules %i, after a revert and %i more writes, has %j', (rules, writes, contents) => {
    const m = new TimedMachine();
    m.put('a', 1_000, 'good');
    const { revision } = m.machine;
    m.apply(set('a'), ...Array.from({ length: 200 }, () => set('other')), revert(revision));
    m.apply(ttlPut('a', 5_000), set('a'), ...Array.from({ length: writes }, () => set('a')));
    expect(restore(m, revision).contents()).toEqual(['a=good']);
    m.applyEntry(m.entryOf([revert(revision)], rules));
    expect(m.contents()).toEqual(contents);
  });

  it('lacks a key whose lease was granted again and then revoked', () => {
    const m = new TimedMachine();
    const lease = m.put('a', 1_000);
    const { revision } = m.machine;
    m.apply(ttlPut('a', 5_000), set('a'), ...Array.from({ length: 20 }, () => set('other')));
    m.apply(revert(revision), revoke(lease));
    expectRecovered(m, revision, []);
  });

  it('shows the deadline of an ended fixed lease, but not in the result of an entry', () => {
    const m = new TimedMachine();
    m.apply(convert(m.put('converted', 1_000)), ttlPut('refreshed', 1_000));
    const range = { key: zero, rangeEnd: zero, revision: BigInt(m.machine.revision) };
    m.put('refreshed', 5_000);
    expect(m.range(range).kvs.map(expiryOf)).toEqual([null, start + 1_000]);
    const read = txn({ success: [{ request: { case: 'requestRange', value: range } }] });
    const { response } = m.ok('txn', read).responses[0] ?? {};
    const kvs = response?.case === 'responseRange' ? response.value.kvs : [];
    expect(kvs.map(expiryOf)).toEqual([null, null]);
  });

  it('has a key that was moved with its lease, and refreshed later', () => {
    const m = new TimedMachine();
    m.apply(attach('b', m.put('a', 1_000)), del({ key: bytes('a') }));
    const { revision } = m.machine;
    m.put('b', 5_000);
    expectRecovered(m, revision, ['b=']);
  });
});

it('commands have the same effect in bulk as on the general path', { tags: 'long' }, () => {
  const random = new Random(1);
  const [bulk, general] = [new TimedMachine(), new TimedMachine()];
  const withUnknownField = (command: Uint8Array) => Uint8Array.of(...command, 0xf8, 0x7f, 0);
  for (let round = 0; round < 60; round += 1) {
    const leases = [1n, ...leasesOf(bulk)];
    const commands = Array.from({ length: 10 }, () => {
      const key = random.pick([...'abcd']);
      const [refresh, share] = [ttlPut(key, 100), attach(key, random.pick(leases))];
      return random.pick([refresh, refresh, share, share, set(key), del({ key: bytes(key) })]);
    });
    if (round === 59) commands.push(...Array.from({ length: 120 }, () => ttlPut('a', 100)));
    expect(bulk.apply(...commands)).toEqual(general.apply(...commands.map(withUnknownField)));
    expect(leasesOf(bulk)).toEqual(leasesOf(general));
    bulk.time += random.integer(0, 60);
    general.time = bulk.time;
    if (round % 3 === 0) for (const m of [bulk, general]) m.apply(sweep());
  }
  expect(bulk.hash()).toBe(general.hash());
});

it('finds a free ID in a few attempts although a millisecond is crowded', () => {
  const m = new TimedMachine();
  const find = vi.spyOn(FixedLeases.prototype, 'find');
  // One key has few IDs in each millisecond, and a delete leaves its lease behind.
  const lookups = Array.from({ length: 15 }, () => {
    find.mockClear();
    const pair = [ttlPut('a', 100), del({ key: bytes('a') })];
    m.apply(...Array.from({ length: 100 }, () => pair).flat());
    return find.mock.calls.length / 100;
  });
  find.mockRestore();
  expect(Math.max(...lookups)).toBeLessThan(15);
  expect(leasesOf(m)).toHaveLength(1_500);
  expect(deadlineOf(String(leasesOf(m).at(-1)))).toBeLessThanOrEqual(start + 200);
});

it.each([1, 2, 3])(
  'members agree although they save, restart and receive snapshots at different times (%i)',
  { tags: 'long' },
  (seed) => {
    const random = new Random(seed);
    const m = new TimedMachine({ overdueChecks: 20 });
    const copy = new Machine({ overdueChecks: 20 });
    const below = (end: number) => Math.floor(random.next() * end);
    const step = () => {
      const leases = leasesOf(m);
      const commands = Array.from({ length: 1 + below(30) }, () => {
        const key = `${below(500)}${below(40) === 0 ? 'é'.repeat(200) : ''}`;
        const lease = leases[below(leases.length)] ?? 1n;
        const others = [
          set(key),
          del({ key: bytes(key), rangeEnd: bytes(`${key}3`) }),
          attach(key, lease),
          revoke(lease),
          convert(lease),
          sweep(below(9)),
          revert(m.machine.revision - below(Math.min(50, m.machine.revision))),
        ];
        return others[below(30)] ?? ttlPut(key, 100 + below(3_000));
      });
      m.time += below(120) - 20;
      m.apply(...commands);
      if (below(8) === 0) m.reopen();
    };
    for (let round = 0; round < 3; round += 1) {
      for (let count = 0; count < 15; count += 1) step();
      const hash = m.hash();
      m.machine.openSnapshot('s');
      clearAll(copy);
      new Transfer(m, copy, 's', 5_000).run(step);
      m.machine.closeSnapshot();
      expect(copy.hash()).toBe(hash);
      for (let at = copy.machine.appliedIndex; at < m.entries.length; at += 1)
        expect(copy.applyEntry(m.entries[at] as Uint8Array)).toEqual(m.results[at]);
      expect(copy.hash()).toBe(m.hash());
    }
    m.time += 10_000;
    m.apply(sweep(10_000));
    const { kvs } = m.range({ key: zero, rangeEnd: zero });
    const orphans = kvs.filter(
      ({ key, lease }) =>
        lease !== 0n && !(m.machine.lease(lease) && m.leaseKeys(lease).includes(text(key))),
    );
    expect(orphans).toEqual([]);
    m.machine.saveProgress();
    m.compactAll();
    expect(m.sql.all('SELECT name FROM kv_record WHERE kind < 0')).toEqual([]);
  },
);
