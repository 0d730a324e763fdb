/**
 * The core's inputs and outputs: identities, entries, messages, effects.
 *
 * Everything here is plain data. The core imports nothing from outside its folder, so the host
 * translates its wire and storage forms into these types.
 */

/** A member is the pair (slot, incarnation), as one opaque string given by the host. */
export type MemberId = string & { readonly __brand: 'MemberId' };

// Flavoured numbers: arithmetic gives a plain number, which fits any of them, but a Term variable
// is not accepted where a LogIndex is expected.
export type Term = number & { readonly __flavour?: 'term' };
export type LogIndex = number & { readonly __flavour?: 'index' };
/**
 * The boot number, which increases with each instance of a member. It is durable before that
 * instance sends its first message.
 */
export type Boot = number & { readonly __flavour?: 'boot' };
/** Milliseconds of the host's clock. Only differences are used. */
export type Millis = number & { readonly __flavour?: 'millis' };
/** Counts the read rounds of one instance of a leader. */
export type ReadPosition = number & { readonly __flavour?: 'position' };

export interface Configuration {
  readonly voters: readonly MemberId[];
  readonly outgoing: readonly MemberId[];
  readonly learners: readonly MemberId[];
  /** The length of the members' read leases (read-leases.ts). Absent if the group uses none. */
  readonly readLeaseMs?: number;
}

export type Payload =
  | { readonly type: 'noop' }
  | { readonly type: 'data'; readonly data: Uint8Array }
  | { readonly type: 'configuration'; readonly configuration: Configuration };

export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly payload: Payload;
}

/**
 * The persistent state, stored as one row: the term, the vote in it, and the term's leader with the
 * highest boot number seen from it (consensus-rules.md 13).
 */
export interface HardState {
  readonly term: Term;
  readonly vote: MemberId | null;
  readonly termLeader: MemberId | null;
  readonly termLeaderBoot: Boot;
}

/** The members that the leader of `term` knows to hold no read lease, as in `Leader.cleared`. */
export interface ClearedMembers {
  readonly term: Term;
  readonly members: readonly (readonly [MemberId, LogIndex])[];
}

export interface PreVote {
  readonly type: 'preVote';
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /**
   * How long others may still forward the sender's suspicion (suspicion.ts). With 0, which older
   * versions also send, they do not forward it.
   */
  readonly echoMs: Millis;
}
export interface Vote {
  readonly type: 'vote';
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /**
   * The leader requested this election, so voters grant their votes even though the leader is
   * alive.
   */
  readonly transfer: boolean;
}
export interface VoteReply {
  readonly type: 'preVoteReply' | 'voteReply';
  readonly granted: boolean;
  /** The boot number of the requesting candidate. */
  readonly toBoot: Boot;
  /** Term of the request (a pre-vote is for requestTerm + 1). */
  readonly requestTerm: Term;
  /** In a rejection, the leader that the voter trusts. */
  readonly leader: MemberId | null;
  /** Where the voter's log ends. */
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}
/** The fields that every append and snapshot message carries. */
export interface LeaderFields {
  /** The commit index, as far as the recipient may know it (commitFor in leader-messages.ts). */
  readonly commit: LogIndex;
  readonly readPosition: ReadPosition;
  /** The leader's last index when this instance of it began to lead. */
  readonly barrier: LogIndex;
  /**
   * The highest boot number that the leader has seen from the recipient. If the recipient's own
   * number is lower, this is not its newest instance, or its storage was rolled back.
   */
  readonly knownBoot: Boot;
  /**
   * The highest index that the recipient acknowledged in this term. If its log is shorter, it has
   * lost entries.
   */
  readonly knownMatch: LogIndex;
}
export interface Append extends LeaderFields {
  readonly type: 'append';
  readonly prevIndex: LogIndex;
  readonly prevTerm: Term;
  readonly entries: readonly Entry[];
}
/** One chunk of a snapshot. The core names it; the host adds the content in the sending turn. */
export interface Snapshot extends LeaderFields {
  readonly type: 'snapshot';
  readonly snapshot: SnapshotMeta;
  /** Where the chunk begins: '' or the `next` of the chunk before it. */
  readonly cursor: string;
  /** Null if the host has not filled it in yet, or cannot read it now. */
  readonly chunk: Chunk | null;
}
export interface SnapshotReply {
  readonly type: 'snapshotReply';
  readonly id: string;
  /** The chunk that the receiver wants now. */
  readonly cursor: string;
  /** The reply is for a duplicate or delayed chunk instead of the expected one. */
  readonly isLate: boolean;
  readonly toBoot: Boot;
  readonly readPosition: ReadPosition;
}
/** The leader instructs the target to campaign at once (thesis 3.10). */
export interface TimeoutNow {
  readonly type: 'timeoutNow';
}
/**
 * The sender suspects the leader and cannot win an election, so the target looks for a leader
 * (consensus-rules.md 12).
 */
export interface SuspicionNotice {
  readonly type: 'suspicion';
  /** As in PreVote. */
  readonly echoMs: Millis;
}
export interface AppendReply {
  readonly type: 'appendReply';
  readonly ok: boolean;
  /**
   * If `ok`, the last index that is known to match. Otherwise the `prevIndex` that did not match.
   */
  readonly index: LogIndex;
  /** In a rejection, the highest index where the logs may agree, and the term there. */
  readonly hintIndex: LogIndex;
  readonly hintTerm: Term;
  readonly commit: LogIndex;
  readonly toBoot: Boot;
  readonly readPosition: ReadPosition;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /**
   * The append was rejected because the leader's storage has been rolled back (consensus-rules.md
   * 13).
   */
  readonly leaderLostEntries: boolean;
  /**
   * False if the sender cannot apply what is committed, so it must neither lead nor be promoted.
   */
  readonly canApply: boolean;
  /** The sender's storage currently rejects writes, so it has accepted no entries. */
  readonly readOnly: boolean;
  /** The sender has no read lease, and awaits none. */
  readonly hasNoLease: boolean;
}
export interface ReadRequest {
  readonly type: 'readRequest';
  readonly id: number;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  readonly wantsLease?: true;
}
/** A read lease for the sender of a read request (read-leases.ts). */
export interface LeaseGrant {
  /** Counts from when the request was sent. */
  readonly ms: Millis;
  /** The lease is usable once the holder has committed this index. */
  readonly floor: LogIndex;
}
export interface ReadReply {
  readonly type: 'readReply';
  readonly id: number;
  readonly toBoot: Boot;
  readonly index: LogIndex;
  readonly indexTerm: Term;
  readonly refused: boolean;
  /** In a successful reply, whether the requester is certainly no longer in the group. */
  readonly removed: boolean;
  /** In a rejection, the leader that the sender follows. */
  readonly leader: MemberId | null;
  readonly lease?: LeaseGrant;
}

export type MessageBody =
  | PreVote
  | Vote
  | VoteReply
  | Append
  | AppendReply
  | Snapshot
  | SnapshotReply
  | ReadRequest
  | ReadReply
  | TimeoutNow
  | SuspicionNotice;

/** `term` is the sender's current term, in a pre-vote too (which is for term + 1). */
export type Message = {
  readonly from: MemberId;
  readonly to: MemberId;
  readonly boot: Boot;
  readonly term: Term;
} & MessageBody;

/**
 * The actions that the host must carry out, in this order and in one turn: make hardState, cleared,
 * chunks, truncateFrom and append durable, apply what is committed, then send messages and respond
 * to clients. take() counts the appended entries as held by this member, so no effect may become
 * visible before all of it is durable (thesis 3.8).
 */
export interface Effects {
  /**
   * This member's storage has been rolled back. The host must record that in this turn and stop
   * this instance. All other effects are empty then.
   */
  lost: boolean;
  hardState: HardState | null;
  /** Replaces the saved list. Null if it has not changed. */
  cleared: ClearedMembers | null;
  /** Chunks to store, in order, before the log is touched. */
  chunks: ReceivedChunk[];
  /** Delete the partly received snapshot, which the member no longer needs. */
  abandonReception: boolean;
  /** Delete the entries from this index on, before appending. */
  truncateFrom: LogIndex | null;
  append: Entry[];
  messages: Message[];
  /**
   * The next entries to apply, in order and without gaps; bounded per turn. The host may give back
   * the last ones (handBack).
   */
  committed: Entry[];
  /** Reads that may be served once `index` is applied. */
  reads: { id: number; index: LogIndex }[];
  /** Reads that this member cannot serve any more. The host retries them at the new leader. */
  droppedReads: number[];
  /** Open a snapshot of the applied state, and call snapshotOpened(). */
  openSnapshot: boolean;
  /** Close the open snapshot: nobody needs it. */
  closeSnapshot: boolean;
  /** This member is removed, and that is committed: write a tombstone after this turn. */
  removed: boolean;
}

/** Describes a snapshot of the state machine, which covers all entries up to `index`. */
export interface SnapshotMeta {
  /** A unique ID from the host, so that chunks of two snapshots are never mixed. */
  readonly id: string;
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
}

export interface Chunk {
  readonly data: Uint8Array;
  /** The cursor of the next chunk, or null if this is the last one. */
  readonly next: string | null;
}

export interface ReceivedChunk extends Chunk {
  readonly id: string;
  /** First delete what is left of a snapshot that was received in part. */
  readonly first: boolean;
  /** With the last chunk: install the snapshot and reset the log, in this turn. */
  readonly install: SnapshotMeta | null;
}

/** Synchronous view of the durable log, for what the core does not keep in memory. */
export interface LogReader {
  /** Term at an index after the start of the log; undefined beyond its end. */
  term(index: LogIndex): Term | undefined;
  /** Entries from `from` on, at least one, at most `maxCount`, together about `maxBytes`. */
  entries(from: LogIndex, to: LogIndex, maxBytes: number, maxCount: number): Entry[];
  /** The approximate size in bytes of the entries from `from` to the end. */
  bytesFrom(from: LogIndex): number;
}

/** The stored state from which an instance starts. */
export interface BootState {
  readonly hardState: HardState;
  /** Index and term just before the first stored entry (0, 0 in an uncompacted log). */
  readonly logStart: { readonly index: LogIndex; readonly term: Term };
  readonly last: { readonly index: LogIndex; readonly term: Term };
  /** Everything up to here is applied, hence committed. */
  readonly applied: LogIndex;
  /** The newest configuration with its log index, and the one before it if uncommitted. */
  readonly configurations: readonly {
    readonly index: LogIndex;
    readonly configuration: Configuration;
  }[];
  /** The snapshot that this member has open for others. */
  readonly snapshot: SnapshotMeta | null;
  /** The snapshot that this member is receiving, and the next chunk. */
  readonly receiving: { readonly id: string; readonly cursor: string } | null;
  /** The members that this member has cleared as the leader of the current term. */
  readonly cleared?: ClearedMembers['members'];
  /** False if the log ends with entries that this code cannot apply. */
  readonly canApply: boolean;
}

export function invariant(condition: boolean, message: string): asserts condition {
  if (!condition) throw new RaftInvariantError(message);
}

/** A broken invariant: the host must stop this instance (fail-stop). */
export class RaftInvariantError extends Error {
  override readonly name = 'RaftInvariantError';
}

export function unreachable(value: never): never {
  throw new RaftInvariantError(`unexpected case: ${JSON.stringify(value)}`);
}

/** The host's measurements of its storage and its links to other members (links.ts). */
export interface Links {
  /** How many bytes of entries may be in flight to this peer. A larger entry is sent alone. */
  windowBytes(peer: MemberId): number;
  /**
   * Whether a large message is in flight or queued. The host will report its reply or its failure.
   */
  isSending(peer: MemberId): boolean;
  /**
   * Until when a slow link explains why this peer has not replied. Negative infinity on a fast
   * link.
   */
  busyUntil(peer: MemberId): Millis;
  /**
   * How much longer to wait for any reply, because commits or a quorum have been slow lately
   * (consensus-rules.md 25). Usually 0.
   */
  slackMs(): Millis;
  /** Whether this peer's storage is much slower than this member's. */
  isSlower(peer: MemberId): boolean;
}
