/** The memory budget of a response, and the messages that all kinds of responses share. */
import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import type { PutResponse, ResponseHeader } from '../../common/gen/rpc_pb.js';
import type { LiveVersion } from '../storage/version.ts';

/**
 * Charged per record beside its key and value, because a record in memory is several objects.
 * Otherwise a reply with a million tiny keys would pass and fill the isolate.
 */
export const recordOverheadBytes = 128;

/**
 * Counts down what a reply may still hold. Deterministic, because members must refuse the same
 * commands.
 */
export class ReplyBudget {
  private readonly bytes: number;
  private left: number;

  constructor(bytes: number) {
    this.bytes = bytes;
    this.left = bytes;
  }

  get bytesSpent(): number {
    return this.bytes - this.left;
  }

  get isExceeded(): boolean {
    return this.left < 0;
  }

  get bytesLeft(): number {
    return this.left;
  }

  /** Whether `takeRecord` would succeed. */
  fits(keyBytes: number, valueBytes: number): boolean {
    return recordOverheadBytes + keyBytes + valueBytes <= this.left;
  }

  /** False when the record does not fit; the reply is then refused as a whole. */
  takeRecord(keyBytes: number, valueBytes: number): boolean {
    this.left -= recordOverheadBytes + keyBytes + valueBytes;
    return this.left >= 0;
  }

  releaseRecord(keyBytes: number, valueBytes: number): void {
    this.left += recordOverheadBytes + keyBytes + valueBytes;
  }
}

const noValue = new Uint8Array(0);

export function keyValue(
  version: Pick<LiveVersion, 'key' | 'rev' | 'created' | 'version' | 'lease'>,
  value: Uint8Array = noValue,
): KeyValue {
  return {
    $typeName: 'mvccpb.KeyValue',
    key: version.key,
    createRevision: BigInt(version.created),
    modRevision: BigInt(version.rev),
    version: BigInt(version.version),
    value,
    lease: version.lease === '' ? 0n : BigInt(version.lease),
  };
}

/** The host adds cluster, member and term to the header of a whole response. */
export function header(revision: number): ResponseHeader {
  return {
    $typeName: 'etcdserverpb.ResponseHeader',
    clusterId: 0n,
    memberId: 0n,
    revision: BigInt(revision),
    raftTerm: 0n,
  };
}

export function putResponse(revision: number, prevKv?: KeyValue): PutResponse {
  return { $typeName: 'etcdserverpb.PutResponse', header: header(revision), prevKv };
}
