/** Prepares the /v3 calls that map to a single request to the group. */
import { create, type MessageShape } from '@bufbuild/protobuf';
import { loggedTarget } from '../../src/common/etcd/downgrade-target.ts';
import type { Methods, Rpc } from '../../src/common/etcd/rpcs.ts';
import { type AuthChange, AuthChangeSchema } from '../../src/common/gen/command_pb.js';
import {
  AlarmRequest_AlarmAction,
  DowngradeRequest_DowngradeAction,
} from '../../src/common/gen/maintenance_pb.js';
import {
  type AuthQuery,
  AuthQuerySchema,
  type MaintenanceQuery,
  MaintenanceQuerySchema,
} from '../../src/common/gen/member_pb.js';
import { maxMessageBytes } from '../../src/common/protocol/limits.ts';
import type { RequestKind } from '../../src/group/prepare.ts';
import {
  type PreparedRequest,
  prepareDelete,
  prepareFastPathRange,
  prepareFastPathTxn,
  prepareGrant,
  preparePut,
  prepareRange,
  prepareRead,
  prepareTxn,
  prepareWrite,
  tooLong,
} from '../../src/group/prepare.ts';
import { type Payload, ProtobufPayload } from './format.ts';
import { encodedSize } from './json-message.ts';

const tokenSecretBytes = 32;

type Preparers = {
  readonly [Name in keyof Methods]?: (
    request: MessageShape<Methods[Name]['input']>,
  ) => PreparedRequest;
};

export const preparers = {
  put: preparePut,
  range: prepareRange,
  deleteRange: prepareDelete,
  txn: prepareTxn,
  compact: (value) => prepareWrite({ case: 'compact', value }),

  leaseGrant: (value) => prepareGrant(value),
  leaseRevoke: (value) => prepareWrite({ case: 'leaseRevoke', value }),
  leaseTimeToLive: (value) => prepareRead({ case: 'leaseTimeToLive', value }),
  leaseLeases: (value) => prepareRead({ case: 'leaseLeases', value }),

  status: (value) => prepareMemberQuery({ case: 'status', value }),
  hash: (value) => prepareMemberQuery({ case: 'hash', value }),
  hashKV: (value) => prepareMemberQuery({ case: 'hashKv', value }),
  defragment: (value) => prepareMemberQuery({ case: 'defragment', value }),
  alarm: (value) =>
    value.action === AlarmRequest_AlarmAction.GET
      ? prepareMaintenance('read', { case: 'alarms', value })
      : prepareWrite({ case: 'alarm', value }),
  moveLeader: (value) => prepareMaintenance('write', { case: 'moveLeader', value }),
  downgrade: (request) => {
    const value = { ...request, version: loggedTarget(request.version) };
    const { ENABLE, CANCEL } = DowngradeRequest_DowngradeAction;
    return value.action === ENABLE || value.action === CANCEL
      ? prepareWrite({ case: 'downgrade', value })
      : prepareMaintenance('read', { case: 'downgrade', value });
  },

  authEnable: () => {
    const tokenSecret = crypto.getRandomValues(new Uint8Array(tokenSecretBytes));
    return prepareAuthChange({ case: 'enable', value: { tokenSecret } as never });
  },
  authDisable: (value) => prepareAuthChange({ case: 'disable', value }),
  authStatus: (value) => prepareAuthQuery({ case: 'status', value }),
  userGet: (value) => prepareAuthQuery({ case: 'userGet', value }),
  userList: (value) => prepareAuthQuery({ case: 'userList', value }),
  userDelete: (value) => prepareAuthChange({ case: 'userDelete', value }),
  userGrantRole: (value) => prepareAuthChange({ case: 'userGrantRole', value }),
  userRevokeRole: (value) => prepareAuthChange({ case: 'userRevokeRole', value }),
  roleAdd: (value) => prepareAuthChange({ case: 'roleAdd', value }),
  roleGet: (value) => prepareAuthQuery({ case: 'roleGet', value }),
  roleList: (value) => prepareAuthQuery({ case: 'roleList', value }),
  roleDelete: (value) => prepareAuthChange({ case: 'roleDelete', value }),
  roleGrantPermission: (value) => prepareAuthChange({ case: 'roleGrantPermission', value }),
  roleRevokePermission: (value) => prepareAuthChange({ case: 'roleRevokePermission', value }),
} satisfies Preparers;

/** Fast paths for common requests, which are forwarded without being decoded. */
const fastPathPreparers: Readonly<Record<string, (request: Uint8Array) => PreparedRequest | null>> =
  {
    range: prepareFastPathRange,
    txn: prepareFastPathTxn,
  };

/** Returns true if the call maps to a single request to the group. */
export function isSingleRequest({ method }: Rpc): boolean {
  return Object.hasOwn(preparers, method.localName);
}

/** Throws BadMessage. */
export function prepareRpc(
  { method: { input, localName } }: Rpc,
  payload: Payload,
): PreparedRequest {
  const prepareFastPath =
    payload instanceof ProtobufPayload ? fastPathPreparers[localName] : undefined;
  const fastPath = prepareFastPath?.((payload as ProtobufPayload).bytes);
  if (fastPath) return fastPath;
  const prepare = preparers[localName as keyof typeof preparers] as (
    request: unknown,
  ) => PreparedRequest;
  const request = payload.message(input);
  const size = encodedSize(input, request, payload.length);
  return size > maxMessageBytes ? tooLong(size) : prepare(request);
}

export function prepareAuthChange(change: AuthChange['change']): PreparedRequest {
  const value = create(AuthChangeSchema, { change } as never);
  return prepareWrite({ case: 'auth', value });
}

function prepareAuthQuery(query: AuthQuery['query']): PreparedRequest {
  return prepareRead({ case: 'authQuery', value: create(AuthQuerySchema, { query } as never) });
}

/** Prepares a query that the receiving member serves from its own state. */
function prepareMemberQuery(query: MaintenanceQuery['query']): PreparedRequest {
  return prepareMaintenance('serializable', query);
}

function prepareMaintenance(kind: RequestKind, query: MaintenanceQuery['query']): PreparedRequest {
  const value = create(MaintenanceQuerySchema, { query } as never);
  return { kind, op: { case: 'maintenance', value } };
}
