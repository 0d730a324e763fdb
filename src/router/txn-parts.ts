/** Builders for the compares and operations of the transactions that the router creates itself. */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import {
  type Compare,
  CompareSchema,
  type DeleteRangeRequestSchema,
  type PutRequestSchema,
  type RangeRequestSchema,
  type RequestOp,
  RequestOpSchema,
  type Compare_CompareResult as Result,
  Compare_CompareTarget as Target,
} from '../common/gen/rpc_pb.js';

const targets = {
  version: Target.VERSION,
  createRevision: Target.CREATE,
  modRevision: Target.MOD,
  value: Target.VALUE,
  lease: Target.LEASE,
} as const;

/**
 * The version and revisions of a missing key are 0. With `rangeEnd`, all keys in the range are
 * compared.
 */
export function compareOf<Field extends keyof typeof targets>(
  key: Uint8Array,
  field: Field,
  value: Field extends 'value' ? Uint8Array : bigint,
  options: { readonly result?: Result; readonly rangeEnd?: Uint8Array } = {},
): Compare {
  const targetUnion = { case: field, value } as Compare['targetUnion'];
  return create(CompareSchema, { key, target: targets[field], targetUnion, ...options });
}

export function readOp(value: MessageInitShape<typeof RangeRequestSchema>): RequestOp {
  return create(RequestOpSchema, { request: { case: 'requestRange', value } });
}

export function putOp(value: MessageInitShape<typeof PutRequestSchema>): RequestOp {
  return create(RequestOpSchema, { request: { case: 'requestPut', value } });
}

export function deleteOp(value: MessageInitShape<typeof DeleteRangeRequestSchema>): RequestOp {
  return create(RequestOpSchema, { request: { case: 'requestDeleteRange', value } });
}
