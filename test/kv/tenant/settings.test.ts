/** The operator's settings for a tenant, as the group stores and enforces them. */
import { expect, test } from 'vitest';
import { AlarmType } from '../../../src/common/gen/maintenance_pb.js';
import { TenantSettings_State as State } from '../../../src/common/gen/tenant_pb.js';
import { anyUser, needsOfRead, rootOnly } from '../../../src/kv/access/needs.ts';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import {
  deletionRulesVersion,
  settingsRulesVersion,
} from '../../../src/kv/common/rules-versions.ts';
import { wrapped } from '../auth/support.ts';
import { raise } from '../maintenance.ts';
import { bytes, compact, del, expire, grant, Machine, revoke, set, txn } from '../support.ts';
import { ADMIN, byToken, createToken, tenantChange } from './support.ts';

const settings = (revision: bigint, state = State.ACTIVE, quotaBytes = 0n, tenantId = 'acme') =>
  tenantChange({ case: 'applySettings', value: { revision, state, quotaBytes, tenantId } });
const byOperator = (command: Uint8Array) => wrapped({ operator: true }, command);
const { ACTIVE, SUSPENDED } = State;
const error = 'TenantSuspended';

test('only the operator applies settings, and only newer ones change anything', () => {
  const machine = new Machine();
  machine.apply(createToken(1, ADMIN));
  expect(machine.error(settings(1n))).toBe('PermissionDenied');
  expect(machine.error(byToken(1, settings(1n)))).toBe('PermissionDenied');
  expect(machine.machine.settings.current).toBeNull();
  for (const [revision, quota] of [
    [2n, 7n],
    [1n, 8n],
    [2n, 9n],
  ] as const) {
    const { result } = machine.ok('tenant', byOperator(settings(revision, ACTIVE, quota)));
    expect(result.value).toMatchObject({ revision: 2n, quotaBytes: 7n });
  }
  expect(machine.machine.settings.quotaBytes).toBe(7);
  expect(machine.error(byOperator(settings(0n)))).toBe('NotCapable');
  expect(machine.error(byOperator(settings(3n, 9 as never)))).toBe('NotCapable');
  expect(machine.error(byOperator(settings(3n, ACTIVE, 0n, 'other')))).toBe('PermissionDenied');
});

test('a suspended tenant refuses reads and writes, expires no lease, and resumes unchanged', () => {
  const machine = new Machine();
  machine.apply(grant(7n, 60n));
  machine.apply(set('a', '1'));
  machine.machine.takeLeaseChanges();
  machine.apply(byOperator(settings(1n, SUSPENDED)));
  const empty = txn({ success: [] });
  for (const command of [set('a', '2'), del({ key: bytes('a') }), empty, grant(8n), revoke(7n)])
    expect(machine.error(command)).toBe(error);
  expect(machine.error(expire(7n, 1))).toBe(error);
  expect(machine.apply(set('a'), set('b')).map(({ ok }) => ok)).toEqual([false, false]);
  const key = { key: bytes('a'), rangeEnd: bytes('') };
  const permit = (needs = anyUser) => machine.machine.permit(null, needs);
  expect([permit(needsOfRead(key)), permit(), permit(rootOnly)]).toEqual([error, null, null]);
  expect(machine.error(compact(2))).toBe('ok');
  expect(machine.machine.takeLeaseChanges().reset).toBe(false);
  machine.apply(byOperator(settings(2n)));
  expect(machine.machine.takeLeaseChanges().reset).toBe(true);
  expect(machine.machine.lease(7n)).toMatchObject({ ttl: 60 });
  expect(machine.range({ key: bytes('a') }).kvs[0]?.value).toEqual(bytes('1'));
  expect(machine.error(set('a', '2'))).toBe('ok');
});

test('settings are refused under older rules', () => {
  const machine = new Machine();
  const [result] = machine.applyEntry(
    encodeBatch([byOperator(settings(1n, SUSPENDED))], settingsRulesVersion - 1),
  );
  expect(result).toMatchObject({ ok: false, error: 'NotCapable' });
  expect(machine.machine.settings.refusal).toBeNull();
});

test('a deleted tenant accepts only settings, and keeps its data when it is undeleted', () => {
  const machine = new Machine();
  machine.apply(set('a', '1'));
  machine.apply(byOperator(settings(1n, State.DELETED)));
  for (const command of [set('a', '2'), createToken(1, ADMIN), byOperator(createToken(1, ADMIN))])
    expect(machine.error(command)).toBe('TenantDeleted');
  expect(machine.machine.permit(null, rootOnly)).toBe('TenantDeleted');
  machine.apply(byOperator(settings(2n)));
  expect(machine.range({ key: bytes('a') }).kvs[0]?.value).toEqual(bytes('1'));
  expect(machine.error(createToken(1, ADMIN))).toBe('ok');
});

test('the deleted state is refused under rules that support only suspension', () => {
  const machine = new Machine();
  const command = byOperator(settings(1n, State.DELETED));
  const [result] = machine.applyEntry(encodeBatch([command], deletionRulesVersion - 1));
  expect(result).toMatchObject({ ok: false, error: 'NotCapable' });
});

test('a new quota clears the NOSPACE alarm, but other settings do not', () => {
  const machine = new Machine();
  machine.apply(raise(AlarmType.NOSPACE, 1n));
  machine.apply(raise(AlarmType.CORRUPT, 1n));
  machine.apply(byOperator(settings(1n)));
  const raised = () => machine.machine.alarms.raised.map(({ alarm }) => alarm);
  expect(raised()).toEqual([AlarmType.NOSPACE, AlarmType.CORRUPT]);
  machine.apply(byOperator(settings(2n, ACTIVE, 7n)));
  expect(raised()).toEqual([AlarmType.CORRUPT]);
});
