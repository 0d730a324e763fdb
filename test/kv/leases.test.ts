/** Leases with etcd 3.5's semantics, without a clock: grant, revoke, expiry and attached keys. */

import { describe, expect, test, vi } from 'vitest';
import { Compare_CompareTarget as Target } from '../../src/common/gen/rpc_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { storedVersions } from '../support/stored-versions.ts';
import {
  bytes,
  compact,
  del,
  expire,
  grant,
  Machine,
  put,
  revoke,
  set,
  text,
  txn,
} from './support.ts';

const attached = (key: string, lease: bigint, value = ''): Uint8Array =>
  put({ key: bytes(key), value: bytes(value), lease });
const putOp = (key: string, lease = 0n) => ({
  request: { case: 'requestPut' as const, value: { key: bytes(key), lease } },
});
const largest = 2n ** 63n - 1n;

/** Lease 7, granted by entry 1, with keys a, b and c. */
function withKeys(limits = {}): Machine {
  const machine = new Machine(limits);
  machine.apply(grant(7n));
  for (const key of ['c', 'a', 'b']) machine.apply(attached(key, 7n));
  return machine;
}
const attachmentRows = (machine: Machine): unknown =>
  machine.sql.first('SELECT count(*) FROM kv_lease_key')?.[0];

describe('a lease with many keys', { tags: 'long' }, () => {
  function withManyKeys(limits = {}): Machine {
    const machine = new Machine(limits);
    machine.apply(grant(7n));
    for (let from = 0; from < 3_600; from += 600)
      machine.apply(...Array.from({ length: 600 }, (_, at) => attached(`k${from + at}`, 7n)));
    machine.machine.saveProgress();
    return machine;
  }

  test.each([
    ['one step', {}, 1],
    ['three steps', { changes: 1_200 }, 3],
  ])('ends in %s, and leaves its rows to compaction', (_, limits, steps) => {
    const machine = withManyKeys(limits);
    const { counters } = machine.sql;
    const { rowsWritten } = counters;
    for (let step = 0; step < steps; step += 1) {
      machine.apply(expire(7n, 1));
      machine.machine.saveProgress();
    }
    expect(counters.rowsWritten - rowsWritten).toBeLessThan(1_000);
    machine.apply(grant(7n), attached('k1', 7n));
    expect([machine.contents(), machine.leaseKeys(7n)]).toEqual([['k1='], ['k1']]);
    machine.apply(compact(machine.machine.revision));
    machine.compactAll();
    machine.machine.saveProgress();
    expect(attachmentRows(machine)).toBe(1);
  });
});

describe('a grant', () => {
  test.each([
    [-5n, 2n],
    [0n, 2n],
    [1n, 2n],
    [2n, 2n],
    [600n, 600n],
    [9_000_000_000n, 9_000_000_000n],
  ])('of %d seconds gets a TTL of %d', (requestedTtl, ttl) => {
    const machine = new Machine();
    expect(machine.ok('leaseGrant', grant(5n, requestedTtl))).toMatchObject({ ID: 5n, TTL: ttl });
    expect(machine.machine.lease(5n)).toEqual({ id: 5n, ttl: Number(ttl), grant: 1 });
  });

  test('of more than 9,000,000,000 seconds is refused, even if the lease exists', () => {
    const machine = new Machine();
    expect(machine.error(grant(5n, 9_000_000_001n))).toBe('LeaseTTLTooLarge');
    machine.apply(grant(5n));
    expect(machine.error(grant(5n, 9_000_000_001n))).toBe('LeaseTTLTooLarge');
    expect(machine.error(grant(5n))).toBe('LeaseExist');
  });

  test('creates no revision, and neither does deleting a lease without keys', () => {
    const machine = new Machine();
    machine.apply(set('k'));
    expect(machine.ok('leaseGrant', grant(5n)).header?.revision).toBe(2n);
    expect(machine.ok('leaseRevoke', revoke(5n)).header?.revision).toBe(2n);
    machine.apply(grant(5n));
    expect(machine.ok('leaseExpire', expire(5n, 4))).toEqual({ left: false });
    expect([machine.machine.revision, machine.machine.lease(5n)]).toEqual([2, null]);
  });

  test.each([1n, -9n, largest, 1n - 2n ** 63n])('of the ID %d keeps every digit', (id) => {
    const machine = new Machine();
    machine.apply(grant(id));
    machine.apply(attached('k', id));
    machine.reopen();
    expect(machine.machine.lease(id)?.id).toBe(id);
    expect(machine.machine.lease(id - 1n)).toBeNull();
    expect(machine.range({ key: bytes('k') }).kvs[0]?.lease).toBe(id);
    const compare = { target: Target.LEASE, key: bytes('k') };
    const holds = (value: bigint, result: number): unknown =>
      machine.ok(
        'txn',
        txn({ compare: [{ ...compare, result, targetUnion: { case: 'lease', value } }] }),
      ).succeeded;
    expect([holds(id, 0), holds(id - 1n, 0), holds(id - 1n, 1)]).toEqual([true, false, true]);
    expect(machine.error(revoke(id))).toBe('ok');
    expect(machine.contents()).toEqual([]);
  });
});

describe('a revoke', () => {
  test('deletes the keys in one revision, in byte order', () => {
    const machine = withKeys();
    machine.apply(set('other'));
    expect(machine.ok('leaseRevoke', revoke(7n)).header?.revision).toBe(6n);
    expect(machine.contents()).toEqual(['other=']);
    const rows = storedVersions(machine.sql).filter(({ rev }) => rev === 6);
    expect(rows.map(({ sub, key, value }) => [sub, text(key), value])).toEqual([
      [0, 'a', null],
      [1, 'b', null],
      [2, 'c', null],
    ]);
    expect(attachmentRows(machine)).toBe(0);
  });

  test('of an unknown lease is refused, as is a put with that lease', () => {
    const machine = withKeys();
    machine.apply(revoke(7n));
    expect(machine.error(revoke(7n))).toBe('LeaseNotFound');
    expect(machine.error(revoke(0n))).toBe('LeaseNotFound');
    expect(machine.error(attached('d', 7n))).toBe('LeaseNotFound');
    expect(machine.error(grant(7n))).toBe('ok');
    expect(machine.leaseKeys(7n)).toEqual([]);
  });

  /**
   * Revokes a lease of `count` keys in an entry, after `puts` puts and before a transaction that
   * compares `compared` keys.
   */
  function revokeAmongOthers(
    count: number,
    puts: number,
    compared: number,
    staleRows: number,
  ): string[] {
    const machine = withKeys({ changes: 1_500, visits: 1_700 });
    const names = Array.from({ length: count - 3 }, (_, at) => `k${1_000 + at}`);
    for (let from = 0; from < names.length; from += 1_000)
      machine.apply(...names.slice(from, from + 1_000).map((name) => attached(name, 7n)));
    // Snapshots leave such stale rows, but only on some members.
    for (let at = 0; at < staleRows; at += 1)
      machine.sql.run("INSERT INTO kv_lease_key VALUES ('7', ?)", bytes(`!${1_000 + at}`));
    for (let at = 0; at < compared; at += 1) machine.apply(set(`x${1_000 + at}`));
    const keys = { key: bytes('x'), rangeEnd: bytes('y') };
    const comparing = txn({ compare: [{ ...keys, target: Target.VERSION, result: 1 }] });
    const commands = [...Array(puts).fill(set('other')), revoke(7n), comparing, revoke(7n)];
    return machine.apply(...commands).flatMap((result, at) => {
      if (at < puts) return [];
      return result.ok ? 'ok' : result.error;
    });
  }

  test.each([0, 300])(
    "charges each key once to the entry's visits, with %i stale rows",
    { tags: 'long' },
    (stale) => {
      const again = 'TooManyRequests';
      // 1,400 keys fit into another entry.
      expect(revokeAmongOthers(1_400, 101, 300, stale)).toEqual([again, 'ok', again]);
      expect(revokeAmongOthers(1_400, 101, 301, stale)).toEqual([again, again, again]);
      // 1,800 keys need several steps in any entry, so counting stops at 1,501.
      expect(revokeAmongOthers(1_800, 101, 199, stale)).toEqual(['ok', 'ok', 'LeaseNotFound']);
      expect(revokeAmongOthers(1_800, 101, 200, stale)).toEqual(['ok', again, 'LeaseNotFound']);
    },
  );

  test('does not delete keys that are no longer attached', () => {
    const machine = withKeys();
    machine.apply(grant(8n));
    machine.apply(attached('a', 8n), set('b'));
    machine.apply(del({ key: bytes('c') }));
    machine.apply(set('c'));
    machine.apply(revoke(7n));
    expect(machine.contents()).toEqual(['a=', 'b=', 'c=']);
  });
});

test('a lease with more keys than a page lists and deletes all of them', { tags: 'long' }, () => {
  const machine = new Machine();
  machine.apply(grant(7n));
  const keys = Array.from({ length: 2500 }, (_, at) => `k${1000 + at}`);
  for (const key of keys) machine.apply(attached(key, 7n));
  expect(machine.leaseKeys(7n)).toEqual(keys);
  expect([...machine.machine.leaseKeys(7n)].length).toBe(2);
  machine.apply(revoke(7n));
  expect(machine.contents()).toEqual([]);
  expect(machine.machine.revision).toBe(2502);
});

describe('a key', () => {
  test('moves to the lease of its last put, keeps it with ignore_lease, and loses it with any other put', () => {
    const machine = withKeys();
    machine.apply(grant(8n));
    const keys = (): string[] => [7n, 8n].map((id) => machine.leaseKeys(id).join(''));
    machine.apply(attached('a', 8n));
    expect(keys()).toEqual(['bc', 'a']);
    machine.apply(put({ key: bytes('a'), value: bytes('2'), ignoreLease: true }));
    expect(keys()).toEqual(['bc', 'a']);
    machine.apply(set('b'));
    expect(keys()).toEqual(['c', 'a']);
    machine.apply(set('x'), set('c'), set('y'));
    expect(keys()).toEqual(['', 'a']);
    machine.apply(del({ key: bytes('a'), rangeEnd: bytes('z') }));
    expect(keys()).toEqual(['', '']);
  });

  test('leaves no attachment row behind when it is detached', () => {
    const machine = withKeys();
    machine.apply(grant(8n));
    machine.apply(attached('a', 8n), set('x'), set('b'), del({ key: bytes('c') }));
    expect(attachmentRows(machine)).toBe(1);
  });

  test('may change its lease twice in one transaction', () => {
    const machine = withKeys();
    machine.apply(grant(8n));
    const deletes = {
      request: { case: 'requestDeleteRange' as const, value: { key: bytes('b') } },
    };
    machine.apply(txn({ success: [putOp('a', 8n), deletes, putOp('d', 7n)] }));
    expect([machine.leaseKeys(7n), machine.leaseKeys(8n)]).toEqual([['c', 'd'], ['a']]);
  });

  test('belongs to a lease only if its newest version has that lease', () => {
    const machine = withKeys();
    machine.sql.run("INSERT INTO kv_lease_key VALUES ('7', ?)", bytes('other'));
    machine.apply(set('other'));
    expect(machine.leaseKeys(7n)).toEqual(['a', 'b', 'c']);
    machine.apply(revoke(7n));
    expect(machine.contents()).toEqual(['other=']);
    expect(attachmentRows(machine)).toBe(0);
  });
});

describe('a transaction', () => {
  test('with an unknown lease writes nothing', () => {
    const machine = withKeys();
    const before = machine.hash();
    expect(machine.error(txn({ success: [putOp('a'), putOp('z', 9n)] }))).toBe('LeaseNotFound');
    expect([machine.hash(), machine.leaseKeys(7n)]).toEqual([before, ['a', 'b', 'c']]);
    // The branch that is not taken is not checked.
    expect(machine.error(txn({ success: [putOp('z')], failure: [putOp('z', 9n)] }))).toBe('ok');
  });

  test('that is rolled back restores the attachments that it removed', () => {
    const machine = withKeys({ replyBytes: 300 });
    machine.apply(grant(8n), set('large', 'x'.repeat(300)));
    const before = [machine.hash(), machine.leaseKeys(7n), machine.leaseKeys(8n)];
    const range = { request: { case: 'requestRange' as const, value: { key: bytes('large') } } };
    const deletes = {
      request: { case: 'requestDeleteRange' as const, value: { key: bytes('c') } },
    };
    const success = [putOp('a', 8n), putOp('b'), deletes, putOp('d', 7n), range];
    expect(machine.error(txn({ success }))).toBe('ReplyTooLarge');
    expect([machine.hash(), machine.leaseKeys(7n), machine.leaseKeys(8n)]).toEqual(before);
    machine.apply(revoke(7n));
    const keysOnly = { key: bytes('a'), rangeEnd: bytes('z'), keysOnly: true };
    expect(machine.range(keysOnly).kvs.map(({ key }) => text(key))).toEqual(['large']);
  });
});

describe('rule 6: an expiry', () => {
  test('deletes only the grant that it names, not a later one', () => {
    const machine = withKeys();
    expect(machine.ok('leaseExpire', expire(7n, 2))).toEqual({ left: false });
    expect(machine.leaseKeys(7n)).toEqual(['a', 'b', 'c']);
    machine.apply(revoke(7n));
    machine.apply(grant(7n));
    machine.apply(attached('k', 7n));
    machine.apply(expire(7n, 1));
    expect(machine.contents()).toEqual(['k=']);
    machine.apply(expire(7n, 7));
    expect([machine.contents(), machine.machine.lease(7n)]).toEqual([[], null]);
    expect(machine.ok('leaseExpire', expire(7n, 7))).toEqual({ left: false });
  });
});

describe('a lease of more keys than an entry may change', () => {
  const ended = (machine: Machine): unknown[] => [
    machine.machine.lease(7n)?.ttl,
    machine.contents().join(' '),
    machine.leaseKeys(7n).join(''),
    machine.machine.revision,
  ];

  test('is deleted in key order, in steps of one revision each', () => {
    const machine = withKeys({ changes: 2 });
    machine.apply(attached('d', 7n));
    expect(machine.ok('leaseExpire', expire(7n, 1))).toEqual({ left: true });
    expect(ended(machine)).toEqual([0, 'c= d=', 'cd', 6]);
    machine.reopen();
    expect(machine.ok('leaseExpire', expire(7n, 1))).toEqual({ left: false });
    expect(ended(machine)).toEqual([undefined, '', '', 7]);
  });

  test('is invisible from the first step on, but its ID stays taken', () => {
    const machine = withKeys({ changes: 2 });
    machine.apply(revoke(7n));
    expect(ended(machine)).toEqual([0, 'c=', 'c', 5]);
    expect(machine.error(revoke(7n))).toBe('LeaseNotFound');
    expect(machine.error(attached('c', 7n))).toBe('LeaseNotFound');
    expect(machine.error(txn({ success: [putOp('z', 7n)] }))).toBe('LeaseNotFound');
    expect(machine.error(grant(7n))).toBe('LeaseExist');
    machine.apply(expire(7n, 1));
    expect(machine.error(grant(7n))).toBe('ok');
  });

  test("shares the entry's change budget with earlier commands", () => {
    const machine = withKeys({ changes: 3 });
    machine.apply(grant(8n));
    machine.apply(set('x'), set('y'), expire(7n, 1), expire(8n, 5));
    expect(ended(machine)).toEqual([0, 'b= c= x= y=', 'bc', 7]);
    expect(machine.machine.lease(8n)).toBeNull();
    machine.apply(set('x'), set('x'), set('x'), expire(7n, 1));
    expect(ended(machine)).toEqual([0, 'b= c= x= y=', 'bc', 10]);
  });

  test('is not partly revoked just because it shares its entry', () => {
    const machine = withKeys({ changes: 3 });
    const before = ended(machine);
    const successes = () => machine.apply(set('x'), revoke(7n)).map(({ ok }) => ok);
    expect(successes()).toEqual([true, false]);
    expect(ended(machine).slice(0, 1)).toEqual(before.slice(0, 1));
    expect(machine.leaseKeys(7n)).toEqual(['a', 'b', 'c']);
    expect(machine.error(revoke(7n))).toBe('ok');
    expect(machine.contents()).toEqual(['x=']);
  });

  test('reads one page per step, and finds the next one by a seek', { tags: 'long' }, () => {
    const machine = new Machine({ changes: 100 });
    machine.apply(grant(7n));
    for (let at = 0; at < 3000; at += 1) machine.apply(attached(`k${1000 + at}`, 7n));
    for (let left = 3000; left > 0; left -= 100) {
      const { rowsRead } = machine.sql.counters;
      expect(machine.ok('leaseExpire', expire(7n, 1))).toEqual({ left: left > 100 });
      expect(machine.sql.counters.rowsRead - rowsRead).toBeLessThan(1_010);
    }
    expect(machine.contents()).toEqual([]);
  });
});

describe('the host receives', () => {
  test('each granted and deleted lease exactly once', () => {
    const machine = withKeys();
    machine.apply(grant(8n, 90n));
    const eight = { id: 8n, ttl: 90, grant: 5 };
    const seven = { id: 7n, ttl: 60, grant: 1 };
    expect(machine.machine.takeLeaseChanges()).toEqual({
      reset: false,
      ended: [],
      granted: [seven, eight],
    });
    machine.apply(revoke(7n));
    machine.apply(grant(7n), revoke(7n), grant(7n, 30n), grant(9n), revoke(9n));
    const changes = machine.machine.takeLeaseChanges();
    expect(changes.granted).toEqual([{ id: 7n, ttl: 30, grant: 7 }]);
    expect(changes.ended.map(({ id }) => id)).toEqual([7n, 7n, 9n]);
    expect(machine.machine.takeLeaseChanges()).toEqual({ reset: false, ended: [], granted: [] });
  });

  test('an update at every step of a lease that is deleted in steps', () => {
    const machine = withKeys({ changes: 1 });
    machine.machine.takeLeaseChanges();
    const ending = { id: 7n, ttl: 0, grant: 1 };
    for (const command of [revoke(7n), expire(7n, 1)]) {
      machine.apply(command);
      expect(machine.machine.takeLeaseChanges().granted).toEqual([ending]);
    }
    machine.apply(expire(7n, 1));
    expect(machine.machine.takeLeaseChanges()).toMatchObject({ granted: [], ended: [ending] });
  });

  test('every lease once when it reads pages, whatever the IDs', () => {
    const machine = new Machine();
    const ids = [1n, 2n, 10n, -9n, -10n, largest, 100n];
    machine.apply(...ids.map((id) => grant(id)));
    const found: bigint[] = [];
    for (let after: bigint | null = null; ;) {
      const page = machine.machine.leasePage(after, 2);
      found.push(...page.map(({ id }) => id));
      const last = page[1];
      if (!last) break;
      after = last.id;
    }
    expect(found.toSorted()).toEqual(ids.toSorted());
  });
});

describe('entries under the rules before leases', () => {
  test('refuse lease commands, and create no lease', () => {
    const machine = new Machine();
    const commands = [grant(7n), revoke(7n), expire(7n, 1), attached('k', 7n), set('k')];
    const results = machine.applyEntry(encodeBatch(commands, 1));
    expect(results.map((result) => (result.ok ? 'ok' : result.error))).toEqual([
      ...['NotCapable', 'NotCapable', 'NotCapable', 'LeaseNotFound', 'ok'],
    ]);
    expect(machine.machine.leasePage(null, 1)).toEqual([]);
  });
});

describe('the number of lease statements', () => {
  const leaseStatements = (machine: Machine, ...commands: Uint8Array[]): number => {
    const spies = (['run', 'all', 'first', 'iterate'] as const).map((name) =>
      vi.spyOn(machine.sql, name),
    );
    machine.apply(...commands);
    machine.machine.compactionPending();
    machine.machine.takeLeaseChanges();
    const queries = spies.flatMap(({ mock }) => mock.calls.map(([query]) => query));
    for (const spy of spies) spy.mockRestore();
    return queries.filter((query) => query.includes('kv_lease')).length;
  };
  const run = Array.from({ length: 16 }, (_, at) => set(`k${at}`));

  test.each(['none', 'others'])(
    'is zero for keys without a lease (existing leases: %s)',
    (others) => {
      const machine = others === 'none' ? new Machine() : withKeys();
      const commands = [
        [set('k')],
        [put({ key: bytes('k'), ignoreLease: true })],
        run,
        [del({ key: bytes('k') })],
      ];
      for (const entry of [...commands, ...commands])
        expect(leaseStatements(machine, ...entry)).toBe(0);
    },
  );

  test('is one to detach a key, and two to attach a new one', () => {
    const machine = withKeys();
    expect(leaseStatements(machine, attached('a', 7n))).toBe(1);
    expect(leaseStatements(machine, attached('new', 7n))).toBe(2);
    expect(leaseStatements(machine, set('a'))).toBe(1);
    expect(leaseStatements(machine, set('b'), set('c'))).toBe(2);
  });
});
