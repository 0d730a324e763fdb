/** Converts a history's calls to member requests, and replies to the history's outcomes. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type Call,
  type Compare,
  isWrite,
  type StepResult,
  type Success,
  type TxnStep,
  type Version,
} from '../../../cli/linearizability/history.ts';
import { type Command, CommandSchema } from '../../../src/common/gen/command_pb.js';
import type { KeyValue } from '../../../src/common/gen/mvcc_pb.js';
import {
  Compare_CompareResult,
  Compare_CompareTarget,
  CompareSchema,
  DeleteRangeRequestSchema,
  DeleteRangeResponseSchema,
  PutRequestSchema,
  PutResponseSchema,
  RangeRequestSchema,
  RangeResponseSchema,
  type RequestOp,
  RequestOpSchema,
  type ResponseHeader,
  type ResponseOp,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import type { MemberOp } from '../../../src/group/prepare.ts';

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/**
 * A single step is sent as a plain request. Several steps, or steps with compares, are sent as a
 * transaction.
 */
export function requestOf(call: Call): MemberOp {
  const [only] = call.success;
  const isPlain = call.compares.length === 0 && call.success.length === 1 && only !== undefined;
  if (!isWrite(call)) {
    if (!isPlain) throw new Error('reads travel one by one');
    return { case: 'range', value: rangeOf(only) };
  }
  if (!isPlain) return command({ case: 'txn', value: txnOf(call) });
  if (only.kind === 'put') return command({ case: 'put', value: putOf(only) });
  if (only.kind === 'delete') return command({ case: 'deleteRange', value: deleteOf(only) });
  throw new Error('a write of one step is a put or a delete');
}

export function compactionAt(revision: number): MemberOp {
  const value = { $typeName: 'etcdserverpb.CompactionRequest' as const, physical: false };
  return command({ case: 'compact', value: { ...value, revision: BigInt(revision) } });
}

/**
 * Decodes a response. `serverOf` names the member that served it, from its cluster ID and member
 * ID.
 */
export function outcomeOf(
  call: Call,
  response: Uint8Array,
  serverOf: (clusterId: bigint, memberId: bigint) => string,
): Omit<Success, 'type'> {
  const [only] = call.success;
  const from = (header: ResponseHeader | undefined) => ({
    revision: Number(header?.revision ?? 0),
    servedBy: serverOf(header?.clusterId ?? 0n, header?.memberId ?? 0n),
  });
  if (call.compares.length > 0 || call.success.length > 1) {
    const { header, succeeded, responses } = fromBinary(TxnResponseSchema, response);
    return { ...from(header), succeeded, answers: responses.map(stepResultOf) };
  }
  if (only?.kind === 'put') {
    const { header } = fromBinary(PutResponseSchema, response);
    return { ...from(header), succeeded: true, answers: [{ kind: 'put' }] };
  }
  if (only?.kind === 'delete') {
    const { header, deleted } = fromBinary(DeleteRangeResponseSchema, response);
    const answers = [{ kind: 'delete', deleted: deleted > 0n }] as const;
    return { ...from(header), succeeded: true, answers };
  }
  const { header, kvs } = fromBinary(RangeResponseSchema, response);
  const kind = only?.kind === 'range' ? 'range' : 'get';
  const answers = [{ kind, found: kvs.map(versionOf) }] as const;
  return { ...from(header), succeeded: true, answers };
}

function command(op: Command['op']): MemberOp {
  return { case: 'command', value: toBinary(CommandSchema, create(CommandSchema, { op })) };
}

function rangeOf(step: TxnStep) {
  if (step.kind !== 'get' && step.kind !== 'range') throw new Error('not a read');
  const [key, end] = step.kind === 'get' ? [step.key, ''] : [step.start, step.end];
  return create(RangeRequestSchema, {
    key: encoder.encode(key),
    rangeEnd: encoder.encode(end),
    revision: BigInt(step.at ?? 0),
  });
}

function putOf({ key, value }: TxnStep & { kind: 'put' }) {
  return create(PutRequestSchema, { key: encoder.encode(key), value: encoder.encode(value) });
}

function deleteOf({ key }: TxnStep & { kind: 'delete' }) {
  return create(DeleteRangeRequestSchema, { key: encoder.encode(key) });
}

function txnOf({ compares, success, failure }: Call) {
  return create(TxnRequestSchema, {
    compare: compares.map(compareOf),
    success: success.map(opOf),
    failure: failure.map(opOf),
  });
}

function compareOf(compare: Compare) {
  if (compare.target !== 'modRevision' || compare.relation !== '=')
    throw new Error('the simulator compares revisions only');
  return create(CompareSchema, {
    result: Compare_CompareResult.EQUAL,
    target: Compare_CompareTarget.MOD,
    key: encoder.encode(compare.key),
    targetUnion: { case: 'modRevision', value: BigInt(compare.operand) },
  });
}

function opOf(step: TxnStep): RequestOp {
  switch (step.kind) {
    case 'put':
      return create(RequestOpSchema, { request: { case: 'requestPut', value: putOf(step) } });
    case 'delete':
      return create(RequestOpSchema, {
        request: { case: 'requestDeleteRange', value: deleteOf(step) },
      });
    default:
      return create(RequestOpSchema, { request: { case: 'requestRange', value: rangeOf(step) } });
  }
}

function stepResultOf({ response }: ResponseOp): StepResult {
  switch (response.case) {
    case 'responsePut':
      return { kind: 'put' };
    case 'responseDeleteRange':
      return { kind: 'delete', deleted: response.value.deleted > 0n };
    case 'responseRange':
      return { kind: 'get', found: response.value.kvs.map(versionOf) };
    default:
      throw new Error(`a response of kind ${response.case}`);
  }
}

function versionOf({ key, value, modRevision }: KeyValue): Version {
  return {
    key: decoder.decode(key),
    value: decoder.decode(value),
    modRevision: Number(modRevision),
  };
}
