/** The writes that the leader expects of the procedures' commits that it has sent, but not applied yet. */
import type { Increments } from '../../../common/gen/increment_pb.js';
import type { ProcedureCall } from '../../../common/gen/member_pb.js';

/** If a key's value is unknown, a run that reads the key must wait for the commit. */
export type Value = Uint8Array | 'deleted' | 'unknown';

export interface PendingCommit {
  readonly call: ProcedureCall;
  readonly commit: Increments;
  /** The keys that it writes. */
  readonly keys: readonly Uint8Array[];
  /** When its run began. */
  readonly timeMs: number;
  /** Resolves when the commit has succeeded or failed, or its outcome is unknown. */
  readonly ended: Promise<unknown>;
}

export interface PredictedWrite {
  readonly key: Uint8Array;
  readonly value: Value;
  readonly by: PendingCommit;
}

/** The applied state at one revision, and the commits that are expected to follow it. */
export interface Prediction {
  readonly revision: number;
  /** The last write of each key, by the key's `binaryString`. */
  readonly writes: Map<string, PredictedWrite>;
}
