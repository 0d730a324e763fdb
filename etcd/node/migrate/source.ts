/** The interface to the etcd that a migration copies. etcd-source.ts implements it over gRPC. */
import type { Event } from '../../../src/common/gen/mvcc_pb.js';
import type { RangeResponse } from '../../../src/common/gen/rpc_pb.js';
import type { EtcdSnapshot } from '../etcd-file/read.ts';

export type Snapshot = Pick<
  EtcdSnapshot,
  | 'revision'
  | 'compactRevision'
  | 'historyBytes'
  | 'rows'
  | 'leases'
  | 'users'
  | 'roles'
  | 'authEnabled'
  | 'authRevision'
  | 'close'
> &
  Partial<Pick<EtcdSnapshot, 'alarms'>>;

/** A watch of all keys. It buffers a limited amount between calls to `take`. */
export interface EventStream {
  /** Returns the events of whole revisions, or none if none arrive in time. Throws SourceCompacted. */
  take(waitMs: number): Promise<Event[]>;
  close(): void;
}

/** Every method throws a retryable QuorateError while etcd is unavailable. */
export interface Source {
  /** The endpoints' URLs, separated by commas. */
  readonly name: string;
  /** A linearizable read. */
  head(): Promise<{ readonly clusterId: bigint; readonly revision: bigint }>;
  /** Returns the compact revision if it is above `revision`, and null otherwise. */
  compactedAbove(revision: bigint): Promise<bigint | null>;
  snapshot(onProgress: (bytes: number) => void): Promise<Snapshot>;
  watch(from: bigint, withPrevious: boolean): Promise<EventStream>;
  /** Returns the keys starting at `from`. Throws SourceCompacted. */
  keys(from: Uint8Array, revision: bigint, limit: number): Promise<RangeResponse>;
  leaseIds(): Promise<bigint[]>;
  /** The TTL that the lease was granted with, or 0 if it no longer exists. */
  grantedTtl(id: bigint): Promise<bigint>;
  /** Returns whether there is any user or role. Requires the root role. */
  hasUsersOrRoles(): Promise<boolean>;
  /** Returns null for etcd 3.4, which lacks this call. */
  authStatus(): Promise<{ readonly enabled: boolean; readonly authRevision: bigint } | null>;
}

export class SourceCompacted extends Error {
  override readonly name = 'SourceCompacted';
  readonly compactRevision: bigint | null;

  constructor(compactRevision: bigint | null = null) {
    super('etcd has compacted revisions that the migration still needs; run the command again');
    this.compactRevision = compactRevision;
  }
}
