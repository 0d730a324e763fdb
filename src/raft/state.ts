/**
 * The state of one member's core, and the few helpers that every part of it needs.
 *
 * The parts (election, follower, replication, reads, suspicion, deadlines) are modules of functions
 * over this state. All calls come in through RaftCore in core.ts.
 */

import { isMember, isVoter } from './configuration.ts';
import { RaftLog } from './log.ts';
import type { Progress } from './progress.ts';
import { defaultSettings, type Settings, unlimitedLinks } from './settings.ts';
import {
  type Boot,
  type BootState,
  type ClearedMembers,
  type Configuration,
  type Entry,
  type HardState,
  invariant,
  type Links,
  type LogIndex,
  type LogReader,
  type MemberId,
  type Message,
  type MessageBody,
  type Millis,
  type ReadPosition,
  type ReceivedChunk,
  type SnapshotMeta,
  type Term,
} from './types.ts';

export interface Follower {
  readonly type: 'follower';
}

/**
 * A member that requests pre-votes or votes. `votes` are those of this round, which fails at
 * `deadline`.
 */
export interface Candidate {
  readonly type: 'preCandidate' | 'candidate';
  readonly votes: Map<MemberId, boolean>;
  readonly requestedAt: Millis;
  readonly granted: Map<MemberId, GrantedVote>;
  readonly deadline: Millis;
}

/** Information about a voter that granted its vote. */
export interface GrantedVote {
  /** The end of the voter's log. */
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  readonly roundTripMs: Millis;
}

export interface Leader {
  readonly type: 'leader';
  /**
   * Reads wait until the commit index reaches this: everything that an earlier leader, or an
   * earlier instance of this one, may have committed (thesis 6.4; src/raft/README.md).
   */
  readonly barrier: LogIndex;
  /**
   * Proposals of a resumed leader, held back until a quorum has replied to this instance. Null
   * after that (consensus-rules.md 13).
   */
  withheld: Entry[] | null;
  /** The other members. */
  readonly progress: Map<MemberId, Progress>;
  /** The followers that get entries first, or null if none is delayed (first-followers.ts). */
  first: readonly MemberId[] | null;
  /** False while a leader that resumed its term has no work. It sends nothing then. */
  awake: boolean;
  readPosition: ReadPosition;
  /** Whether a message has carried `readPosition`, so that the next read needs a new position. */
  positionSent: boolean;
  /** Reads in order of position, waiting for confirmation and for the barrier. */
  pendingReads: PendingRead[];
  uncommittedBytes: number;
  /** When work that needs a quorum began or last advanced, or null if there is none. */
  quorumSince: Millis | null;
  /**
   * Until then the followers may be busy applying an entry that was slow to apply on this leader.
   */
  followersBusyUntil: Millis;
  /**
   * When to send the followers the last commit index of a burst, or null if there is nothing to
   * send.
   */
  noticeAt: Millis | null;
  transfer: Transfer | null;
  /**
   * When to transfer leadership to a preferred voter, unless work arrives first. Null if there is
   * no such voter.
   */
  offerAt: Millis | null;
  /**
   * The members that certainly hold no read lease, so commits do not wait for them (lease-holders.ts).
   * The value is the entry that the member failed to acknowledge, or 0 if it is not known to lag.
   */
  readonly cleared: Map<MemberId, LogIndex>;
  readonly holderWaits: Map<MemberId, HolderWait>;
}

/** The commit of `index` waits for a member that may hold a read lease. */
export interface HolderWait {
  readonly index: LogIndex;
  waitedMs: Millis;
  /** When `waitedMs` reaches this, every lease of the member has expired. */
  limitMs: Millis;
  countedAt: Millis;
}

export interface ReadLease {
  readonly term: Term;
  readonly until: Millis;
  readonly floor: LogIndex;
}

/** A leadership transfer in progress. Proposals are rejected meanwhile (thesis 3.10). */
export interface Transfer {
  readonly to: MemberId;
  /** When the transfer is aborted and this leader resumes. */
  readonly deadline: Millis;
  sent: boolean;
}

export type Role = Follower | Candidate | Leader;

export interface PendingRead {
  readonly position: ReadPosition;
  /** The commit index when the read arrived, or null until the barrier is committed. */
  index: LogIndex | null;
  /**
   * The member that sent the request, or null for a local read. Its request counts as its
   * confirmation of this read only.
   */
  readonly requester: { readonly id: MemberId; readonly boot: Boot } | null;
  readonly id: number;
  /** Set if the read requests a lease. `lastIndex` is where the requester's log ended. */
  readonly lease: { readonly receivedAt: Millis; readonly lastIndex: LogIndex } | null;
}

/** This member, or one that notified it, needs the leader and could not reach it (suspicion.ts). */
export interface Suspicion {
  /** When the suspicion ends, unless it is renewed. */
  until: Millis;
  /** The readRequest in flight that checks the leader. */
  check: {
    readonly id: number;
    readonly leader: MemberId;
    deadline: Millis;
    repeated: boolean;
  } | null;
  /** The last check that got no reply in time. */
  lateCheck: { readonly id: number; readonly leader: MemberId } | null;
  campaignAt: Millis | null;
  /** Campaigns so far. The first one waits by rank, later ones for a random time. */
  campaigns: number;
  /** The number of leader hints from rejections that were followed, at most `hintsMax`. */
  hintsFollowed: number;
  /**
   * A candidate with a shorter log requested this member's vote. So this member may be a voter
   * without knowing it, and may have to win itself.
   */
  isTreatedAsVoter: boolean;
  /** No request and no other member waits for a leader: only `scheduleLeaderSearch` wanted one. */
  isOnlySearch: boolean;
}

/** Linearizable reads at a member that does not lead (remote-reads.ts). */
export interface RemoteReads {
  /** Reads that wait for the next request to the leader. */
  queue: number[];
  /** Requests in flight. Each covers the reads that arrived before it was sent, and no others. */
  requests: RemoteRead[];
  lastSentAt: Millis;
}

export interface RemoteRead {
  readonly id: number;
  readonly reads: readonly number[];
  readonly leader: MemberId;
  readonly sentAt: Millis;
  repeated: boolean;
}

export interface State {
  readonly self: MemberId;
  readonly boot: Boot;
  readonly settings: Settings;
  /** Uniform in [0, 1), seeded by the host. */
  readonly random: () => number;
  readonly isAwaited: () => boolean;
  readonly links: Links;
  readonly log: RaftLog;
  now: Millis;

  term: Term;
  vote: MemberId | null;
  /**
   * The leader of this term. Once known it is fixed for the whole term, while `leader` is the
   * member that this instance follows now.
   */
  termLeader: MemberId | null;
  termLeaderBoot: Boot;
  leader: MemberId | null;
  hardStateChanged: boolean;

  role: Role;
  /** The last lease of this member, which may have expired. It is never saved. */
  readLease: ReadLease | null;
  commit: LogIndex;
  /** take() has returned the committed entries up to here. */
  handedOut: LogIndex;
  applied: LogIndex;
  /**
   * The deadline for a follower to apply committed entries, or null if they are not delayed
   * (applying.ts).
   */
  applyAt: Millis | null;

  configurations: { index: LogIndex; configuration: Configuration }[];
  /** False if this member cannot apply its log, so it must not lead (consensus-rules.md 8). */
  canLead: boolean;
  /**
   * The host's storage currently rejects writes. So the log and the commit index stay as they are,
   * and this member only confirms and serves reads.
   */
  readOnly: boolean;
  /** The highest boot number that this instance has seen from each sender. */
  readonly boots: Map<MemberId, Boot>;

  /**
   * When this term's leader last sent a message, or -Infinity if this instance has received none.
   */
  leaderContact: Millis;
  /** When this member last voted for another one, or -Infinity if this instance has not. */
  votedAt: Millis;
  suspicion: Suspicion | null;
  /**
   * Until when this member forwards suspicions, and joins that of a member whose pre-vote it
   * refuses because it trusts the leader: `suspicionTtlMs` after the last request, less what each
   * hop costs (joinSuspicion).
   */
  echoUntil: Millis;
  readonly remoteReads: RemoteReads;
  /**
   * The ID of the next read request or check. IDs restart with each boot (consensus-rules.md 10).
   */
  nextRequestId: number;
  /** The members that should lead, best first; the others follow in the configuration's order. */
  preferred: readonly MemberId[];
  /**
   * Preferred voters that this leader has handed over to, once each in an instance. Members with
   * different preferences would pass leadership around forever otherwise.
   */
  readonly offered: Set<MemberId>;
  /** The snapshot that is open for followers, and when one of its chunks was last acknowledged. */
  snapshot: SnapshotMeta | null;
  snapshotTouchedAt: Millis;
  receiving: { readonly id: string; readonly cursor: string } | null;
  /**
   * This member's storage has been rolled back, so this instance must not send anything any more.
   */
  lost: boolean;
  /**
   * This member led and was deposed while some member lacked entries or the last commit. Only this
   * member knows that, so it looks for the next leader, which will find out.
   */
  leftMembersBehind: boolean;
  /** How often this core has learned that a quorum confirms its leader. Only the host reads this. */
  confirmations: number;
  /**
   * When to search for a leader because something is unresolved here (scheduleLeaderSearch), and
   * how often this member has done so since it last got a new entry.
   */
  searchAt: Millis | null;
  searchAttempts: number;

  // This field and the following ones collect output for the next take().
  clearedToSave: ClearedMembers | null;
  messages: Message[];
  reads: { id: number; index: LogIndex }[];
  droppedReads: number[];
  chunks: ReceivedChunk[];
  wantsSnapshot: boolean;
  closesSnapshot: boolean;
  abandonsReception: boolean;
  /**
   * A committed configuration without this member, or null if none is known. A later one may name
   * it again.
   */
  removal: Removal | null;
  /**
   * The highest commit index that a leader has reported. It may be far beyond the end of this
   * member's log.
   */
  reportedCommit: LogIndex;
}

/**
 * The configuration in effect at the committed `index` does not name this member. The entry there
 * has at least the term `indexTerm`.
 */
export interface Removal {
  readonly index: LogIndex;
  readonly indexTerm: Term;
}

/**
 * The state that one core passes to the next within an instance. If the host has to load the member
 * again without a new boot number, the next core must not repeat read positions and request ids, or
 * late replies would confirm its reads (consensus-rules.md 10).
 */
export interface Continuation {
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly nextRequestId: number;
  readonly boots: ReadonlyMap<MemberId, Boot>;
  /** Null if this member did not lead, in which case it must not resume its term. */
  readonly leader: {
    readonly barrier: LogIndex;
    readonly readPosition: ReadPosition;
    readonly hasQuorumReplied: boolean;
  } | null;
}

export interface CoreConfig {
  /** The state of an earlier core with the same boot number. */
  readonly continues?: Continuation | null;
  readonly self: MemberId;
  readonly bootState: BootState;
  readonly log: LogReader;
  readonly settings?: Partial<Settings>;
  /** Whether committed entries must be applied here at once (applying.ts). Defaults to never. */
  readonly isAwaited?: () => boolean;
  /** Defaults to unlimited links. */
  readonly links?: Links;
}

export function newState(config: CoreConfig, boot: Boot, random: () => number, now: Millis): State {
  const { bootState } = config;
  invariant(bootState.configurations.length > 0, 'boot: a configuration is known');
  return {
    self: config.self,
    boot,
    settings: { ...defaultSettings, ...config.settings },
    random,
    isAwaited: config.isAwaited ?? (() => false),
    links: config.links ?? unlimitedLinks,
    log: new RaftLog(bootState, config.log),
    now,
    ...bootState.hardState,
    leader: null,
    hardStateChanged: false,
    role: { type: 'follower' },
    readLease: null,
    commit: bootState.applied,
    handedOut: bootState.applied,
    applied: bootState.applied,
    applyAt: null,
    configurations: [...bootState.configurations],
    canLead: bootState.canApply,
    readOnly: false,
    boots: new Map(config.continues?.boots),
    leaderContact: Number.NEGATIVE_INFINITY,
    votedAt: Number.NEGATIVE_INFINITY,
    suspicion: null,
    echoUntil: Number.NEGATIVE_INFINITY,
    remoteReads: { queue: [], requests: [], lastSentAt: Number.NEGATIVE_INFINITY },
    nextRequestId: config.continues?.nextRequestId ?? 1,
    preferred: [],
    offered: new Set(),
    snapshot: bootState.snapshot,
    snapshotTouchedAt: now,
    receiving: bootState.receiving,
    lost: false,
    leftMembersBehind: false,
    confirmations: 0,
    searchAt: null,
    searchAttempts: 0,
    clearedToSave: null,
    messages: [],
    reads: [],
    droppedReads: [],
    chunks: [],
    wantsSnapshot: false,
    closesSnapshot: false,
    abandonsReception: false,
    removal: null,
    reportedCommit: 0,
  };
}

/** The newest configuration in the log takes effect when it is appended (thesis 4.1). */
export function configurationOf(state: State): Configuration {
  const newest = state.configurations.at(-1);
  invariant(newest !== undefined, 'a configuration is known');
  return newest.configuration;
}

/**
 * Whether this member may campaign. A voter may; so may a voter whose removal is in its log and not
 * known to be committed, and a member that a candidate treats as a voter (`isTreatedAsVoter`). Such
 * a member may hold entries that nobody else has, and the group could be stuck without its
 * candidacy (thesis 4.2.2). If it wins, it hands over.
 */
export function mayCampaign(state: State): boolean {
  const { canLead, readOnly, configurations, suspicion, self } = state;
  if (!canLead || readOnly) return false;
  if (suspicion?.isTreatedAsVoter) return true;
  return configurations.some(({ configuration }) => isVoter(configuration, self));
}

export function send(state: State, to: MemberId, body: MessageBody): void {
  sendMessage(state, { from: state.self, to, boot: state.boot, term: state.term, ...body });
}

/** Appends and their replies are built as one literal, because V8 is much slower with a spread. */
export function sendMessage(state: State, message: Message): void {
  if (message.to !== state.self) state.messages.push(message);
}

export function hardStateOf(state: State): HardState {
  const { term, vote, termLeader, termLeaderBoot } = state;
  return { term, vote, termLeader, termLeaderBoot };
}

export function electionTimeoutMs({ settings, links }: State): Millis {
  return settings.electionTimeoutMs + links.slackMs();
}

export function randomElectionTimeout(state: State): number {
  return Math.floor(electionTimeoutMs(state) * (1 + state.random()));
}

/** An unresponsive leader is trusted for one election timeout after its last message. */
export function trustsLeader(state: State): boolean {
  return state.leader !== null && state.now - state.leaderContact < electionTimeoutMs(state);
}

export function setCommit(state: State, index: LogIndex): boolean {
  if (index <= state.commit || state.readOnly) return false;
  invariant(index <= state.log.lastIndex, 'commit is within the log');
  state.commit = index;
  dropOldConfigurations(state);
  return true;
}

/**
 * Keeps the newest committed configuration and those after it, which may still be rolled back.
 *
 * This member is removed if one of two successive configurations names it and the next one does
 * not. A new member that reads an old log also meets configurations without itself, but none that
 * names it before.
 */
function dropOldConfigurations(state: State): void {
  const { configurations, commit, self } = state;
  for (let next = configurations[1]; next && next.index <= commit; next = configurations[1]) {
    const before = configurations.shift();
    if (before && isMember(before.configuration, self) && !isMember(next.configuration, self))
      recordRemoval(state, { index: next.index, indexTerm: 0 });
  }
}

export function recordRemoval(state: State, removal: Removal): void {
  if (removal.index >= (state.removal?.index ?? 0)) state.removal = removal;
}

/**
 * Whether the newest configuration is committed and not joint, so that no change is in progress.
 */
export function isConfigurationSettled(state: State): boolean {
  const newest = state.configurations.at(-1);
  return newest?.configuration.outgoing.length === 0 && newest.index <= state.commit;
}

/**
 * Rank of a voter for leading: the preferred ones first, then in the order of the configuration.
 */
export function rankOf(state: State, id: MemberId): number {
  const { voters } = configurationOf(state);
  const preferred = state.preferred.filter((voter) => voters.includes(voter));
  const at = preferred.indexOf(id);
  if (at !== -1) return at;
  const others = voters.filter((voter) => !preferred.includes(voter));
  return preferred.length + Math.max(0, others.indexOf(id));
}
