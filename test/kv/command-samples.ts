/** An encoded sample of every kind of command. */
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { TenantSettings_State as State } from '../../src/common/gen/tenant_pb.js';
import { addUser, wrapped } from './auth/support.ts';
import { downgrade, NOSPACE, raise } from './maintenance.ts';
import { bump, bytes, compact, del, expire, grant, put, revoke, txn } from './support.ts';
import { byToken, createToken, revokeToken, tenantChange, WRITE } from './tenant/support.ts';

export const encode = (op: NonNullable<MessageInitShape<typeof CommandSchema>['op']>) =>
  toBinary(CommandSchema, create(CommandSchema, { op }));
export const decode = (data: Uint8Array) => fromBinary(CommandSchema, data);
const once = (data: Uint8Array, keyHash = new Uint8Array(16)) =>
  encode({ case: 'once', value: { keyHash, requestHash: keyHash, command: decode(data) } });
export const asOperator = (data: Uint8Array) => wrapped({ operator: true }, data);
const settings = (state: State) =>
  tenantChange({ case: 'applySettings', value: { revision: 1n, state } });
const events = (isAbort: boolean) =>
  tenantChange({ case: 'migrate', value: { isAbort, step: { case: 'events', value: key } } });

const key = bytes('k');
const success = [{ request: { case: 'requestPut', value: { key, value: bytes('1') } } } as const];
export const samples = {
  put: put({ key, prevKv: true }),
  delete: del({ key }),
  txn: txn({ success }),
  'txn without puts': txn({ compare: [{ key }] }),
  'empty txn': txn({}),
  increment: encode({ case: 'increment', value: { increments: [{ key, by: 1n }] } }),
  'increment in txn': encode({
    case: 'increment',
    value: { increments: [{ key }], txn: { success } },
  }),
  update: encode({ case: 'update', value: { txn: { success }, ttls: [{ ttlMs: 100n }] } }),
  commit: encode({ case: 'commit', value: { txn: { success }, result: '1' } }),
  schedule: encode({
    case: 'schedule',
    value: { txn: { success }, calls: [{ action: { case: 'add', value: { input: '1' } } }] },
  }),
  guarded: encode({ case: 'guarded', value: { txn: { success } } }),
  runs: encode({ case: 'runs', value: {} }),
  revert: encode({ case: 'revert', value: { key, revision: 1n } }),
  compact: compact(1),
  bump: bump(5n),
  grant: grant(1n),
  revoke: revoke(1n),
  expire: expire(1n, 1),
  'put with a TTL': encode({ case: 'ttlPut', value: { key, ttlMs: 100n } }),
  sweep: encode({ case: 'expire', value: { limit: 1 } }),
  'convert lease': encode({ case: 'leaseConvert', value: { ids: [1n] } }),
  'evict responses': encode({ case: 'evictResponses', value: {} }),
  'trim responses': encode({ case: 'trimResponses', value: {} }),
  auth: addUser('ann'),
  alarm: raise(NOSPACE),
  downgrade: downgrade({}),
  member: encode({ case: 'member', value: { id: 1n, change: { case: 'put', value: {} } } }),
  'create token': createToken(2, WRITE),
  'revoke token': revokeToken(1),
  note: tenantChange({ case: 'note', value: { action: 'note' } }),
  suspend: settings(State.SUSPENDED),
  'delete tenant': settings(State.DELETED),
  fence: tenantChange({ case: 'fence', value: {} }),
  'raise revision': tenantChange({ case: 'raiseRevision', value: 9n }),
  'begin migration': tenantChange({
    case: 'migrate',
    value: { clusterId: 7n, copyId: 'c', after: 1n, step: { case: 'begin', value: {} } },
  }),
  'migrate events': events(false),
  'abort migration': events(true),
  'unknown change': tenantChange({ case: undefined }),
  once: once(put({ key })),
  'empty once': encode({ case: 'once', value: {} }),
  as: asOperator(put({ key })),
  'by token': byToken(1, put({ key })),
  'by identity': encode({ case: 'byToken', value: { token: { identity: {} } } }),
  unknown: new Uint8Array(),
};
