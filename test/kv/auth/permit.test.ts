/**
 * A user's permissions: etcd's rules for each operation, and the security holes that etcd once had.
 */
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { describe, expect, test } from 'vitest';
import { Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { CommandSchema, OnceSchema } from '../../../src/common/gen/command_pb.js';
import {
  Compare_CompareResult,
  RangeRequestSchema,
  TxnRequestSchema,
  WatchCreateRequestSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { needsOfLeases, needsOfRead, needsOfTxn } from '../../../src/kv/access/needs.ts';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import { sizeLimitRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { bytes, compact, del, expire, grant, Machine, put, revoke, set, txn } from '../support.ts';
import { Transfer } from '../transfer.ts';
import {
  addUser,
  allow,
  as,
  changePassword,
  deleteUser,
  disable,
  enable,
  enabled,
  secret,
  tokenFor,
  wrapped,
} from './support.ts';

const { READ, WRITE, READWRITE } = Type;

type TxnInit = MessageInitShape<typeof TxnRequestSchema>;
type Op = NonNullable<NonNullable<TxnInit['success']>[number]>;

const putOp = (key: string, more = {}): Op => ({
  request: { case: 'requestPut', value: { key: bytes(key), ...more } },
});
const rangeOp = (key: string, end = ''): Op => ({
  request: { case: 'requestRange', value: { key: bytes(key), rangeEnd: bytes(end) } },
});
const deleteOp = (key: string, more = {}): Op => ({
  request: { case: 'requestDeleteRange', value: { key: bytes(key), ...more } },
});
const txnOp = (value: TxnInit): Op => ({ request: { case: 'requestTxn', value } });
const once = (command: Uint8Array): Uint8Array => {
  const value = create(OnceSchema, {
    keyHash: new Uint8Array(16),
    requestHash: new Uint8Array(16),
    command: fromBinary(CommandSchema, command),
  });
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'once', value } }));
};

/** User `u` may read r, write w, read and write b and [m, n), and read [n, p). */
function guarded(): Machine {
  const machine = new Machine();
  enabled(machine, 'u');
  for (const item of [
    allow('u', READ, 'r'),
    allow('u', WRITE, 'w'),
    allow('u', READWRITE, 'b'),
    allow('u', READWRITE, 'm', 'n'),
    allow('u', READ, 'n', 'p'),
  ])
    machine.apply(as(machine, 'root', item));
  return machine;
}

const denied = 'PermissionDenied';

describe("a user's command", () => {
  test.each<[string, Uint8Array, string]>([
    ['a put', set('w'), 'ok'],
    ['a put of a read-only key', set('r'), denied],
    ['a put with prev_kv of a write-only key', put({ key: bytes('w'), prevKv: true }), denied],
    ['a put with prev_kv', put({ key: bytes('b'), prevKv: true }), 'ok'],
    ['a delete', del({ key: bytes('w') }), 'ok'],
    ['a delete with prev_kv of a write-only key', del({ key: bytes('w'), prevKv: true }), denied],
    ['a delete of a range', del({ key: bytes('m'), rangeEnd: bytes('n') }), 'ok'],
    ['a delete of a wider range', del({ key: bytes('m'), rangeEnd: bytes('o') }), denied],
    ['a delete to the end', del({ key: bytes('m'), rangeEnd: bytes('\0') }), denied],
    ['a transaction', txn({ success: [putOp('w'), rangeOp('r')] }), 'ok'],
    ['a txn that compares a write-only key', txn({ compare: [{ key: bytes('w') }] }), denied],
    ['a txn whose other branch reads', txn({ failure: [rangeOp('w')] }), denied],
    ['a txn whose other branch writes', txn({ failure: [putOp('r')] }), denied],
    ['a txn with a nested put', txn({ failure: [txnOp({ failure: [putOp('r')] })] }), denied],
    [
      'a txn with a nested compare',
      txn({ success: [txnOp({ compare: [{ key: bytes('w') }] })] }),
      denied,
    ],
    [
      'a txn with a nested prev_kv',
      txn({ success: [txnOp({ success: [putOp('w', { prevKv: true })] })] }),
      denied,
    ],
    [
      'a txn that deletes with prev_kv',
      txn({ success: [deleteOp('w', { prevKv: true })] }),
      denied,
    ],
    ['an idempotent put', once(set('w')), 'ok'],
    ['an idempotent put of a read-only key', once(set('r')), denied],
    ['a lease', grant(7n), 'ok'],
    ['a compaction', compact(1), denied],
    ['a change of users', addUser('v'), denied],
  ])('%s', (_, command, expected) => {
    const machine = guarded();
    expect(machine.error(as(machine, 'u', command))).toBe(expected);
    if (expected === denied) {
      expect(machine.machine.revision).toBe(1);
      expect(machine.error(as(machine, 'root', command))).not.toBe(denied);
    }
  });

  test("that uses a lease needs write access to all of the lease's keys", () => {
    const machine = guarded();
    const attach = (key: string, lease: bigint): Uint8Array => put({ key: bytes(key), lease });
    for (const item of [grant(7n), grant(8n), attach('m', 8n), attach('r', 8n)])
      machine.apply(as(machine, 'root', item));
    expect(machine.error(as(machine, 'u', attach('w', 7n)))).toBe('ok');
    expect(machine.error(as(machine, 'u', attach('b', 8n)))).toBe(denied);
    const inner = txn({ success: [putOp('b', { lease: 8n })] });
    expect(machine.error(as(machine, 'u', inner))).toBe(denied);
    expect(machine.error(as(machine, 'u', revoke(8n)))).toBe(denied);
    expect(machine.error(as(machine, 'u', revoke(7n)))).toBe('ok');
  });

  test('fails if its lease has more keys than the entry may visit', () => {
    const machine = new Machine({ visits: 3 });
    enabled(machine, 'u');
    machine.apply(as(machine, 'root', allow('u', WRITE, '\0', '\0')));
    machine.apply(as(machine, 'root', grant(7n)));
    for (const key of ['a', 'b', 'c', 'd'])
      machine.apply(as(machine, 'root', put({ key: bytes(key), lease: 7n })));
    expect(machine.error(as(machine, 'u', put({ key: bytes('e'), lease: 7n })))).toBe(
      'TooManyVisits',
    );
  });

  test('gets a retryable error if other commands in its entry have used up the visits', () => {
    const resultsUnder = (rules: number): string[] => {
      const machine = enabled(new Machine({ visits: 3 }), 'u');
      machine.apply(as(machine, 'root', allow('u', WRITE, '\0', '\0')));
      machine.apply(as(machine, 'root', grant(7n)));
      for (const key of ['a', 'b'])
        machine.apply(as(machine, 'root', put({ key: bytes(key), lease: 7n })));
      const again = as(machine, 'u', put({ key: bytes('a'), lease: 7n }));
      const results = machine.applyEntry(encodeBatch([again, again], rules));
      return results.map((item) => (item.ok ? 'ok' : item.error));
    };
    expect(resultsUnder(sizeLimitRulesVersion)).toEqual(['ok', 'TooManyRequests']);
    expect(resultsUnder(sizeLimitRulesVersion - 1)).toEqual(['ok', 'TooManyVisits']);
  });

  test("gets TooManyVisits if it exceeds the limit by itself, counting its lease's keys", () => {
    const resultUnder = (rules: number): string[] => {
      const machine = enabled(new Machine({ visits: 3 }), 'u');
      machine.apply(as(machine, 'root', allow('u', READWRITE, '\0', '\0')));
      machine.apply(as(machine, 'root', grant(7n)));
      for (const key of ['a', 'b'])
        machine.apply(as(machine, 'root', put({ key: bytes(key), lease: 7n })));
      const success = [putOp('a', { lease: 7n }), rangeOp('a', 'c')];
      const results = machine.applyEntry(encodeBatch([as(machine, 'u', txn({ success }))], rules));
      return results.map((item) => (item.ok ? 'ok' : item.error));
    };
    expect(resultUnder(sizeLimitRulesVersion)).toEqual(['TooManyVisits']);
    expect(resultUnder(sizeLimitRulesVersion - 1)).toEqual(['TooManyRequests']);
  });

  test('is refused if its token became invalid earlier in the log', () => {
    const machine = guarded();
    const late = as(machine, 'u', set('w'));
    machine.apply(as(machine, 'root', changePassword('u', 'other')));
    expect(machine.error(late)).toBe('InvalidAuthToken');
    const later = as(machine, 'u', set('w'));
    machine.apply(as(machine, 'root', deleteUser('u')));
    expect(machine.error(later)).toBe('InvalidAuthToken');
    machine.apply(as(machine, 'root', addUser('u')));
    expect(machine.error(later)).toBe('InvalidAuthToken');
  });

  test('runs as the user that the operator vouches for, even after a password change', () => {
    const machine = guarded();
    expect(machine.error(wrapped({ user: 'u' }, set('w')))).toBe('ok');
    expect(machine.error(wrapped({ user: 'u' }, set('r')))).toBe(denied);
    expect(machine.error(wrapped({ user: 'root' }, compact(1)))).toBe('ok');
    machine.apply(as(machine, 'root', changePassword('u', 'other')));
    expect(machine.error(wrapped({ user: 'u' }, set('w')))).toBe('ok');
    machine.apply(as(machine, 'root', deleteUser('u')));
    expect(machine.error(wrapped({ user: 'u' }, set('w')))).toBe(denied);
  });

  test('is refused if its token is malformed, forged or signed with an earlier secret', () => {
    const machine = guarded();
    const good = tokenFor(machine, 'u');
    const [claims, mac] = good.split('.') as [string, string];
    const [rootClaims] = tokenFor(machine, 'root').split('.') as [string, string];
    const forged = [
      '',
      '.',
      'x',
      claims,
      `${claims}.`,
      `${rootClaims}.${mac}`,
      `${good}x`,
      ` ${good}`,
    ];
    for (const token of [...forged, `${'a'.repeat(2_048)}.${mac}`, `Bearer ${good}`])
      expect(machine.error(wrapped({ token }, set('w')))).toBe('InvalidAuthToken');
    expect(machine.error(wrapped({ token: good }, set('w')))).toBe('ok');
    machine.apply(as(machine, 'root', disable));
    const { op } = fromBinary(CommandSchema, enable);
    if (op.case !== 'auth' || op.value.change.case !== 'enable') throw new Error('not that');
    op.value.change.value.tokenSecret = secret.toReversed().fill(1, 0, 1);
    machine.apply(toBinary(CommandSchema, create(CommandSchema, { op })));
    expect(machine.error(wrapped({ token: good }, set('w')))).toBe('InvalidAuthToken');
    expect(machine.error(as(machine, 'u', set('w')))).toBe('ok');
  });

  test('is refused without credentials, but a lease expiry needs none', () => {
    const machine = guarded();
    machine.apply(as(machine, 'root', grant(7n)));
    expect(machine.error(set('w'))).toBe('UserEmpty');
    expect(machine.apply(set('w'), set('b')).map((item) => item.ok)).toEqual([false, false]);
    expect(machine.error(expire(7n, machine.machine.lease(7n)?.grant ?? 0))).toBe('ok');
    expect(machine.machine.lease(7n)).toBeNull();
  });

  test('is always allowed for the operator, and for anyone while auth is disabled', () => {
    const machine = guarded();
    expect(machine.error(wrapped({ operator: true }, compact(1)))).toBe('ok');
    const open = new Machine();
    expect(open.error(wrapped({ token: 'nobody' }, set('k')))).toBe('ok');
  });

  test('cannot wrap a command of another user', () => {
    const machine = guarded();
    const inner = as(machine, 'root', set('r'));
    expect(machine.error(as(machine, 'u', inner))).toBe(denied);
    expect(machine.error(wrapped({ operator: true }, inner))).toBe('NotCapable');
  });
});

describe('a read', () => {
  const caller = (machine: Machine, name: string) =>
    ({ kind: 'user', name, version: machine.machine.auth.user(name)?.version ?? 0n }) as const;
  const checkRead = (machine: Machine, key: string, rangeEnd: string): string | null => {
    const range = create(RangeRequestSchema, { key: bytes(key), rangeEnd: bytes(rangeEnd) });
    return machine.machine.permit(caller(machine, 'u'), needsOfRead(range));
  };

  test.each([
    ['r', '', null],
    ['r\0', '', denied],
    ['w', '', denied],
    ['m', 'p', null],
    ['m1', 'o', null],
    ['m', 'p\0', denied],
    ['l', 'n', denied],
    ['r', '\0', denied],
    // An empty interval is checked at its start key.
    ['n', 'm', null],
    ['z', 'y', denied],
  ])('of [%s, %s) returns %s', (key, end, expected) => {
    expect(checkRead(guarded(), key, end)).toBe(expected);
  });

  test('of an open-ended range needs access to all following keys, as a watch does', () => {
    const machine = guarded();
    const watch = create(WatchCreateRequestSchema, { key: bytes('r'), rangeEnd: bytes('\0') });
    expect(machine.machine.permit(caller(machine, 'u'), needsOfRead(watch))).toBe(denied);
    machine.apply(as(machine, 'root', allow('u', READ, 'q', '\0')));
    expect(machine.machine.permit(caller(machine, 'u'), needsOfRead(watch))).toBeNull();
  });

  test("in a transaction, or of a lease's keys, needs access to every key", () => {
    const machine = guarded();
    const { machine: state } = machine;
    const both = create(TxnRequestSchema, { success: [rangeOp('r')], failure: [rangeOp('w')] });
    expect(state.permit(caller(machine, 'u'), needsOfTxn(both))).toBe(denied);
    machine.apply(as(machine, 'root', grant(7n)));
    machine.apply(as(machine, 'root', put({ key: bytes('w'), lease: 7n })));
    expect(state.permit(caller(machine, 'u'), needsOfLeases('read', [7n]))).toBe(denied);
    expect(state.permit(caller(machine, 'root'), needsOfLeases('read', [7n]))).toBeNull();
    expect(state.permit(null, [])).toBe('UserEmpty');
    expect(state.permit(caller(machine, 'u'), [])).toBeNull();
  });
});

test("a lease's permission check is the same on a member that was restored from a snapshot", {
  tags: 'long',
}, () => {
  const limits = { visits: 1_500, replyBytes: 16 * 1_024 };
  const from = enabled(new Machine(limits), 'u');
  const root = (command: Uint8Array): Uint8Array => as(from, 'root', command);
  for (const item of [allow('u', WRITE, 'u'), grant(7n), set('big', 'x'.repeat(20_000))])
    expect(from.error(root(item))).toBe('ok');
  const attached = (prefix: string): Op[] =>
    Array.from({ length: 100 }, (_, at) => putOp(`${prefix}${100 + at}`, { lease: 7n }));
  // These transactions are rolled back because their responses are too large, and leave stale
  // attachment rows.
  for (const prefix of ['a', 'b', 'c', 'd', 'e'])
    expect(from.error(root(txn({ success: [...attached(prefix), rangeOp('big')] })))).toBe(
      'ReplyTooLarge',
    );
  for (let at = 0; at < 10; at += 1)
    expect(from.error(root(txn({ success: attached(`k${at}`) })))).toBe('ok');
  const to = new Machine(limits);
  from.machine.openSnapshot('s');
  new Transfer(from, to, 's').run();
  // The transaction gets the visits that the refused revoke has left in the entry.
  const result = Compare_CompareResult.GREATER;
  const compare = [{ key: bytes('k'), rangeEnd: bytes('k7'), result }];
  const entry = encodeBatch([
    as(from, 'u', revoke(7n)),
    root(txn({ compare, success: [putOp('x')] })),
  ]);
  const results = from.applyEntry(entry);
  expect(results[0]).toEqual({ ok: false, error: denied });
  expect(to.applyEntry(entry)).toEqual(results);
  expect(to.hash()).toBe(from.hash());
});

test("a lease's keys after the first denied key count as visits only under older rules", () => {
  const resultsUnder = (rules: number): string[] => {
    const machine = enabled(new Machine({ visits: 3 }), 'u');
    const root = (command: Uint8Array): Uint8Array => as(machine, 'root', command);
    for (const item of [grant(7n), ...['a', 'b'].map((key) => put({ key: bytes(key), lease: 7n }))])
      machine.apply(root(item));
    const success = [putOp('x'), rangeOp('a', 'c')];
    const commands = [as(machine, 'u', revoke(7n)), root(txn({ success }))];
    const results = machine.applyEntry(encodeBatch(commands, rules));
    return results.map((item) => (item.ok ? 'ok' : item.error));
  };
  expect(resultsUnder(sizeLimitRulesVersion)).toEqual([denied, 'ok']);
  expect(resultsUnder(sizeLimitRulesVersion - 1)).toEqual([denied, 'TooManyRequests']);
});
