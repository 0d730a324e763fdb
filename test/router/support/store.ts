/** A member that leads and serves from a real state machine, so that routes can be tested whole. */
import { create, toBinary } from '@bufbuild/protobuf';
import { BackupOpenedSchema, BackupPartSchema } from '../../../src/api/gen/backup_pb.js';
import { KeyCountsSchema, KeyListSchema } from '../../../src/api/gen/browse_pb.js';
import { MemberListResponseSchema } from '../../../src/api/gen/cluster_pb.js';
import { CommandSchema } from '../../../src/api/gen/command_pb.js';
import {
  KeyChangesSchema,
  RevertedSchema,
  RevisionThenSchema,
} from '../../../src/api/gen/history_pb.js';
import {
  AlarmResponseSchema,
  DowngradeResponseSchema,
} from '../../../src/api/gen/maintenance_pb.js';
import {
  CallerRightsSchema,
  type MemberReply,
  type MemberRequest,
} from '../../../src/api/gen/member_pb.js';
import {
  AuthEnableResponseSchema,
  CompactionResponseSchema,
  DeleteRangeResponseSchema,
  LeaseGrantResponseSchema,
  LeaseRevokeResponseSchema,
  PutResponseSchema,
  RangeResponseSchema,
  ResponseHeaderSchema,
  TxnResponseSchema,
} from '../../../src/api/gen/rpc_pb.js';
import {
  ApiTokensSchema,
  AuditPageSchema,
  TenantChangedSchema,
} from '../../../src/api/gen/tenant_pb.js';
import { asCaller } from '../../../src/kv/access/as.ts';
import { drain } from '../../../src/kv/reads/range.ts';
import type { SnapshotSource } from '../../../src/kv/snapshot/source.ts';
import type { CommandResponse, StateMachine } from '../../../src/kv/state-machine.ts';
import { shownBy } from '../../../src/node-do/callers.ts';
import { needsOfRequest } from '../../../src/node-do/service/reads.ts';
import { Machine } from '../../kv/support.ts';
import { leaseResponse } from './leases.ts';
import { failure, respondWith, type Script } from './members.ts';

/** The first byte of an encoded change of what the group keeps for the service. */
const tenantTag = (CommandSchema.field.tenant.number << 3) | 2;

/** Answers whoever is asked; a serializable read is answered the same way. */
export function storeLeader(
  machine = new Machine(),
  aboutBytes = 0n,
): { machine: Machine; script: Script } {
  const script: Script = ({ request, place }): MemberReply => {
    const { op, operator } = request;
    const needs = needsOfRequest(op);
    const refused = needs && machine.machine.permit(shownBy(request, Date.now()), needs);
    if (refused) return failure(refused);
    if (op.case === 'authQuery' && op.value.query.case === 'rights') {
      const rights = machine.machine.rightsOf(shownBy(request, Date.now()));
      if (typeof rights === 'string') return failure(rights);
      return respondWith(toBinary(CallerRightsSchema, create(CallerRightsSchema, rights)), place);
    }
    switch (op.case) {
      case 'command': {
        const isNamed = operator && op.value[0] === tenantTag;
        const [result] = machine.apply(
          isNamed ? asCaller({ kind: 'operator' }, op.value) : op.value,
        );
        if (result === undefined) throw new Error('one command has one result');
        return result.ok ? respondWith(encode(result.response), place) : failure(result.error);
      }
      case 'range': {
        if (request.valueBytes !== undefined) {
          const { browse } = machine.machine;
          const reply = machine.machine.newReply();
          const result = drain(browse.list(op.value, request.valueBytes, true, reply));
          if (!result.ok) return failure(result.error);
          const { range, valueSizes } = result.response;
          const list = create(KeyListSchema, { ...(range as object), valueSizes });
          return respondWith(toBinary(KeyListSchema, list), place);
        }
        const result = drain(machine.machine.range(op.value));
        if (!result.ok) return failure(result.error);
        return respondWith(toBinary(RangeResponseSchema, result.response), place);
      }
      case 'searchKeys': {
        const { browse } = machine.machine;
        const reply = machine.machine.newReply();
        const result = drain(browse.search(op.value, request.valueBytes, reply));
        if (!result.ok) return failure(result.error);
        return respondWith(toBinary(KeyListSchema, result.response), place);
      }
      case 'countKeys': {
        const result = drain(machine.machine.browse.count(op.value));
        if (!result.ok) return failure(result.error);
        return respondWith(toBinary(KeyCountsSchema, result.response), place);
      }
      case 'changes': {
        const result = drain(machine.machine.readChanges(op.value));
        if (!result.ok) return failure(result.error);
        return respondWith(toBinary(KeyChangesSchema, result.response), place);
      }
      case 'revisionAt': {
        const result = machine.machine.revisionAt(Number(op.value.timeMs));
        if (!result.ok) return failure(result.error);
        const response = create(RevisionThenSchema, { revision: BigInt(result.response) });
        return respondWith(toBinary(RevisionThenSchema, response), place);
      }
      case 'lookAtRevert': {
        const result = drain(machine.machine.lookAtRevert(op.value));
        if (!result.ok) return failure(result.error);
        return respondWith(toBinary(RevertedSchema, result.response.reverted), place);
      }
      case 'readTxn': {
        const result = drain(machine.machine.readTxn(op.value));
        if (!result.ok) return failure(result.error);
        return respondWith(toBinary(TxnResponseSchema, result.response), place);
      }
      case 'tenant': {
        const { query } = op.value;
        if (query.case === 'readAudit') {
          const page = machine.machine.auditPage(query.value);
          return respondWith(toBinary(AuditPageSchema, page), place);
        }
        const tokens = machine.machine.tokens.list();
        return respondWith(toBinary(ApiTokensSchema, create(ApiTokensSchema, { tokens })), place);
      }
      case 'backupOpen':
      case 'backupRead':
      case 'backupClose':
        return respondWith(backupResponse(machine.machine, op, aboutBytes), place);
      case 'authWhoIs':
        return respondWith(new Uint8Array(), place);
      default: {
        const ofLeases = leaseResponse(machine.machine, request);
        if (typeof ofLeases === 'string') return failure(ofLeases);
        if (ofLeases !== null) return respondWith(ofLeases, place);
        const header = create(ResponseHeaderSchema, { revision: BigInt(machine.machine.revision) });
        const response = create(RangeResponseSchema, { header });
        return respondWith(toBinary(RangeResponseSchema, response), place);
      }
    }
  };
  return { machine, script };
}

/** At most one is open at a time. */
function backupResponse(
  { backups }: StateMachine,
  op: MemberRequest['op'],
  aboutBytes: bigint,
): Uint8Array {
  const [source] = backups as [SnapshotSource];
  if (op.case === 'backupOpen') {
    source.end();
    const { id, revision } = source.begin('one');
    const about = { id, place: 1, revision: BigInt(revision), aboutBytes };
    const opened = create(BackupOpenedSchema, about);
    return toBinary(BackupOpenedSchema, opened);
  }
  const chunk = op.case === 'backupRead' && source.read(op.value.id, op.value.cursor, 100_000);
  if (op.case === 'backupClose') source.end();
  const part = create(BackupPartSchema, {
    open: Boolean(chunk),
    chunks: chunk ? [chunk.data] : [],
  });
  if (chunk && chunk.next !== null) part.next = chunk.next;
  return toBinary(BackupPartSchema, part);
}

function encode(response: CommandResponse): Uint8Array {
  switch (response.case) {
    case 'put':
      return toBinary(PutResponseSchema, response.value);
    case 'deleteRange':
      return toBinary(DeleteRangeResponseSchema, response.value);
    case 'txn':
      return toBinary(TxnResponseSchema, response.value);
    case 'compact':
      return toBinary(CompactionResponseSchema, response.value);
    case 'leaseGrant':
      return toBinary(LeaseGrantResponseSchema, response.value);
    case 'leaseRevoke':
      return toBinary(LeaseRevokeResponseSchema, response.value);
    case 'leaseExpire':
      return new Uint8Array();
    case 'auth':
      return toBinary(AuthEnableResponseSchema, response.value);
    case 'alarm':
      return toBinary(AlarmResponseSchema, response.value);
    case 'downgrade':
      return toBinary(DowngradeResponseSchema, response.value);
    case 'member':
      return toBinary(MemberListResponseSchema, response.value);
    case 'tenant':
      return toBinary(TenantChangedSchema, response.value);
    case 'revert':
      return toBinary(RevertedSchema, response.value);
    default:
      return response satisfies never;
  }
}
