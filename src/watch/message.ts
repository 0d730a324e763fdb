/** The parameters of a watch, and the messages that a session's reader receives. */

import type { Event } from '../common/gen/mvcc_pb.js';
import type { EtcdErrorName } from '../common/protocol/errors.ts';

/** Keys are written as in etcd. An empty key means the first one. */
export interface WatchSpec {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
  /**
   * The first revision that the reader wants. 0 means the one after the store's current revision.
   */
  readonly from: bigint;
  readonly prevKv?: boolean;
  readonly noPut?: boolean;
  readonly noDelete?: boolean;
}

/** The fields of the header that etcd puts on each response. */
export interface WatchHeader {
  readonly clusterId: bigint;
  readonly memberId: bigint;
  readonly revision: bigint;
  readonly raftTerm: bigint;
}

/** `slot` is the number that was given to `watch`. */
export type WatchMessage =
  | { readonly type: 'created'; readonly slot: number; readonly header: WatchHeader }
  | {
      readonly type: 'events';
      readonly slot: number;
      readonly header: WatchHeader;
      /** Always whole revisions: one if it is new, several if they are read from history. */
      readonly events: readonly Event[];
    }
  /** The reader canceled the watch. This is its last message. */
  | { readonly type: 'canceled'; readonly slot: number; readonly header: WatchHeader }
  /**
   * The revisions that the watch requested are compacted. History begins at `compactRevision`. This
   * is its last message.
   */
  | {
      readonly type: 'compacted';
      readonly slot: number;
      readonly header: WatchHeader;
      readonly compactRevision: bigint;
      /** Set if those revisions exist, but are hidden from this client. */
      readonly detail?: string;
    }
  /** The client may not read these keys, or may not any more. This is its last message. */
  | {
      readonly type: 'denied';
      readonly slot: number;
      readonly header: WatchHeader;
      readonly error: EtcdErrorName;
    }
  /**
   * `revision` has more events than can be buffered, and none of them is delivered. This is the
   * last message of the watch.
   */
  | {
      readonly type: 'tooLarge';
      readonly slot: number;
      readonly header: WatchHeader;
      readonly revision: bigint;
    }
  /**
   * Every watch has delivered all events up to the header's revision. This message is not sent
   * while all watches start at a later revision. `more` is true if progress was requested again
   * meanwhile.
   */
  | { readonly type: 'progress'; readonly header: WatchHeader; readonly more: boolean }
  | { readonly type: 'located'; readonly token: number; readonly header: WatchHeader }
  /** The group has no leader, and the session requires one. The session ends. */
  | { readonly type: 'noLeader' }
  /** The reader is too slow. The session ends. */
  | { readonly type: 'overflow' };
