/** API tokens in the tenant's state: their permissions and their lifetime. */
import { create } from '@bufbuild/protobuf';
import { describe, expect, test } from 'vitest';
import { IdentitySchema } from '../../../src/common/gen/tenant_pb.js';
import { asCaller } from '../../../src/kv/access/caller-envelope.ts';
import { groupAdmin, needsOfRead, rootOnly } from '../../../src/kv/access/needs.ts';
import type { Caller } from '../../../src/kv/access/permit.ts';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import { identityRulesVersion, tenantRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import type { Chunk } from '../../../src/kv/snapshot/source.ts';
import { tokensMax } from '../../../src/kv/state/api-tokens.ts';
import { addUser, change, enabled, wrapped } from '../auth/support.ts';
import { bytes, compact, del, grant, Machine, revoke, set } from '../support.ts';
import { Transfer } from '../transfer.ts';
import {
  ADMIN,
  byToken,
  createToken,
  hashOf,
  idOf,
  READ,
  revokeToken,
  tenantChange,
  WRITE,
} from './support.ts';

const caller = (digit: number): Caller => ({
  kind: 'apiToken',
  id: idOf(digit),
  hash: hashOf(digit),
});
const range = (key: string, end = '') => needsOfRead({ key: bytes(key), rangeEnd: bytes(end) });

/** Creates four tokens: 1 may read, 2 may write, 3 may write below `app/`, and 4 is an admin. */
function withTokens(machine = new Machine()): Machine {
  const all = [
    createToken(1, READ),
    createToken(2, WRITE),
    createToken(3, WRITE, ['app/', 'b\u00ff']),
    createToken(4, ADMIN),
  ];
  for (const command of all) expect(machine.error(wrapped({ operator: true }, command))).toBe('ok');
  return machine;
}

describe.each([
  ['disabled', () => withTokens()],
  ['enabled', () => withTokens(enabled(new Machine()))],
])('while auth is %s, a token', (_, begin) => {
  test('allows only the operations in its scope', () => {
    const machine = begin();
    const commands = {
      put: set('k', 'v'),
      grant: grant(7n),
      revoke: revoke(7n),
      compact: compact(2),
      user: addUser('u'),
      token: createToken(5, READ),
      auth: change({ case: 'disable', value: {} }),
    };
    const resultsFor = (digit: number) =>
      Object.fromEntries(
        Object.entries(commands).map(([name, command]) => [
          name,
          machine.error(byToken(digit, command)),
        ]),
      );
    const denied = 'PermissionDenied';
    const noRoot = { compact: denied, user: denied, token: denied, auth: denied };
    expect(resultsFor(1)).toEqual({ put: denied, grant: denied, revoke: denied, ...noRoot });
    expect(resultsFor(2)).toEqual({ put: 'ok', grant: 'ok', revoke: 'ok', ...noRoot });
    expect(new Set(Object.values(resultsFor(4)))).toEqual(new Set(['ok']));
  });

  test('can access only the keys under its prefixes', () => {
    const { machine } = begin();
    const checkRead = (key: string, end = '') => machine.permit(caller(3), range(key, end));
    expect([
      checkRead('app/'),
      checkRead('app/x'),
      checkRead('app/', 'app0'),
      checkRead('app/a', 'app/b'),
    ]).toEqual([...[null, null, null, null]]);
    for (const [key, end] of [['app'], ['app0'], ['b'], ['app/', 'app1'], ['app/', '\0']])
      expect([key, end, checkRead(key as string, end)]).toEqual([key, end, 'PermissionDenied']);
    expect(machine.permit(caller(1), range('\0', '\0'))).toBeNull();
  });

  test('is invalid with a wrong hash or ID, or once it is revoked', () => {
    const machine = begin();
    expect(machine.error(byToken(2, set('k'), hashOf(1)))).toBe('InvalidAuthToken');
    expect(machine.error(byToken(9, set('k')))).toBe('InvalidAuthToken');
    expect(machine.error(byToken(2, set('k')))).toBe('ok');
    expect(machine.error(byToken(4, revokeToken(2)))).toBe('ok');
    expect(machine.error(byToken(2, set('k')))).toBe('InvalidAuthToken');
    expect(machine.machine.permit(caller(2), [])).toBe('InvalidAuthToken');
    expect(machine.error(byToken(4, revokeToken(2)))).toBe('TokenNotFound');
  });

  test("never allows changing the group's size or placement", () => {
    const { machine } = begin();
    expect(machine.permit(caller(4), rootOnly)).toBeNull();
    expect(machine.permit(caller(4), groupAdmin)).toBe('PermissionDenied');
  });
});

test('a malformed token is refused and not stored', () => {
  const machine = new Machine();
  const token = { id: idOf(1), scope: READ };
  for (const value of [
    createToken(1, 0),
    createToken(1, 9 as never),
    createToken(1, READ, [], { id: 'x' }),
    createToken(1, READ, [], { name: 'x'.repeat(257) }),
    createToken(1, READ, Array(65).fill('a')),
    createToken(1, READ, ['a'.repeat(1_025)]),
    tenantChange({ case: 'createToken', value: { token, hash: new Uint8Array(31) } }),
    tenantChange({ case: 'createToken', value: { hash: hashOf(1) } }),
  ])
    expect(machine.error(value)).toBe('NotCapable');
  expect(machine.machine.tokens.list()).toEqual([]);
});

test('a tenant has a bounded number of tokens, and expired ones make room', {
  tags: 'long',
}, () => {
  const machine = new Machine();
  const command = (at: number, createdMs: bigint) =>
    createToken(1, READ, [], { id: at.toString(16).padStart(16, '0'), createdMs });
  machine.apply(...Array.from({ length: tokensMax }, (_, at) => command(at, 1_000n)));
  expect(machine.machine.tokens.list()).toHaveLength(tokensMax);
  expect(machine.error(command(tokensMax, 1_999n))).toBe('TooManyTokens');
  expect(machine.error(command(tokensMax, 2_000n))).toBe('ok');
  expect(machine.machine.tokens.list()).toHaveLength(1);
});

test('a caller from the identity provider needs no token record, and is refused under older rules', () => {
  const machine = new Machine();
  const identity = create(IdentitySchema, { who: 'ann', scope: WRITE, prefixes: [bytes('app/')] });
  const credentials = { id: 'ann', hash: new Uint8Array() };
  const asAnn = (command: Uint8Array) =>
    asCaller({ kind: 'apiToken', ...credentials, identity }, command);
  expect(machine.error(asAnn(set('app/x')))).toBe('ok');
  expect(machine.error(asAnn(set('b')))).toBe('PermissionDenied');
  expect(machine.error(asAnn(createToken(1, READ)))).toBe('PermissionDenied');
  expect(machine.machine.permit({ kind: 'apiToken', ...credentials }, [])).toBe('InvalidAuthToken');
  const entry = encodeBatch([asAnn(set('app/x'))], identityRulesVersion - 1);
  const [result] = new Machine().applyEntry(entry);
  expect(result).toEqual({ ok: false, error: 'NotCapable' });
});

test('older rules refuse to create or use API tokens', () => {
  const machine = new Machine();
  const old = encodeBatch([createToken(1, READ), byToken(1, set('k'))], tenantRulesVersion - 1);
  const errors = machine.applyEntry(old).map((result) => !result.ok && result.error);
  expect(errors).toEqual(['NotCapable', 'NotCapable']);
  expect(machine.range({ key: bytes('k') }).kvs).toEqual([]);
});

test("a member's snapshot includes the API tokens, but a client's backup does not", () => {
  const from = withTokens(enabled(new Machine()));
  from.apply(byToken(2, set('k', 'v')), byToken(2, del({ key: bytes('x') })));
  const to = new Machine();
  from.machine.openSnapshot('s');
  new Transfer(from, to, 's', 1).run(() => {});
  expect(to.machine.tokens.list()).toEqual(from.machine.tokens.list());
  expect(to.hash()).toBe(from.hash());
  const [backup] = from.machine.backups;
  backup?.begin('b');
  const held: string[] = [];
  for (let cursor: string | null = ''; cursor !== null;) {
    const chunk: Chunk | null | undefined = backup?.read('b', cursor, 1_000);
    held.push(Buffer.from(chunk?.data ?? []).toString('latin1'));
    cursor = chunk?.next ?? null;
  }
  expect(held.join()).toContain('root');
  expect(held.join()).not.toContain(idOf(2));
});
