/**
 * The limits that several parts of the service must agree on. Sizes are in bytes, and times in
 * milliseconds. A limit that only one part uses is declared there.
 */
const MiB = 1024 * 1024;

/**
 * Largest quota of a tenant. Two sets of its tables (src/kv/common/table-sets.ts) and the log have to fit
 * into one object.
 */
export const maxQuotaBytes = 4 * 1024 * MiB;

/**
 * The largest encoded write request (etcd's --max-request-bytes default). A larger one fails with
 * RequestTooLarge.
 */
export const maxRequestBytes = 1.5 * MiB;

/**
 * The largest message that is accepted (etcd's gRPC receive limit). A larger one fails with
 * ResourceExhausted.
 */
export const maxMessageBytes = 2 * MiB;

/** Operations in one list of a transaction (etcd's --max-txn-ops default). */
export const maxTxnOps = 128;

/** The same limit for a transaction of `/v1` that writes, and for a procedure. */
export const maxCommitOps = 1_000;

/** The comparisons with which a lock's fence wraps a transaction. */
export const fenceOps = 2;

/**
 * The total number of operations and compares in a transaction, including nested ones. More fail
 * with TooManyOps.
 */
export const maxTxnOpsInAll = 4_096;

/** The maximum nesting depth of transactions. */
export const maxTxnDepth = 16;

/** The total size of the keys and values in one reply. A larger one fails with ReplyTooLarge. */
export const maxReplyBytes = 16 * MiB;

/**
 * The key versions that one log entry may write. More fail with TooManyChanges, before the first
 * write.
 */
export const maxChangesPerEntry = 100_000;

/**
 * The keys that the compares and ranges in one log entry may scan. More fail with TooManyVisits,
 * because every member does this work in one turn. Read-only transactions are exempt: they are read
 * in pages, like ranges.
 */
export const maxVisitsPerEntry = 200_000;

/**
 * The versions, live or not, that applying the writes in one log entry may scan. That takes about a
 * second. More fail with TooMuchHistory.
 */
export const maxVersionsPerEntry = 1_000_000;

/**
 * Reading this many bytes of values takes as long as scanning a version, and counts as one. If the
 * values are not returned, they also count as a scanned key.
 */
export const valueBytesPerVersion = 1_024;

/**
 * The leases of one tenant, whose deadlines the leader keeps in memory. More fail with
 * TooManyLeases.
 */
export const leasesMax = 200_000;

/** The number of stored responses to idempotent commands. Beyond it, the oldest are deleted. */
export const maxOnceRecords = 65_536;

/** From rules 21 on, responses that may still be retried can make the queue this many times as long. */
export const onceBurstFactor = 10;

/**
 * The size of the keys and values in the reply to an idempotent command. A larger one fails with
 * ReplyTooLarge.
 */
export const maxOnceReplyBytes = 16 * 1024;

/** How long such a response is kept, if there is room. */
export const onceKeptMs = 24 * 3_600_000;

/**
 * How long a router may retry such a command: the longest deadline, plus 50% for clock skew. A more
 * recent record is never deleted.
 */
export const onceRepeatedMs = 90_000;

/** Bytes of commands in one log entry, unless a single command is larger. */
export const maxBatchBytes = 512 * 1024;

/** The limits on the steps that `quorate migrate` sends (migration.proto). */
export const migrationLimits = {
  /** A step with whole revisions is applied in one turn. */
  eventsPerStep: 4_096,
  leasesPerStep: 1_000,
  /** The key and value of one event. The store assumes that no value is larger than a request. */
  eventBytes: maxRequestBytes,
  /** The most that a position in the history can address (src/kv/common/position.ts). */
  eventsPerRevision: 2 ** 17 - 1,
  revisionBytes: 128 * MiB,
} as const;

/**
 * The slots on which a group can be founded. Creating a group queries all of them, regardless of
 * its size.
 */
export const foundingSlots = [1, 2, 3, 4, 5] as const;
/**
 * This many founding slots must know where the group is before its members change, because any one
 * of them may lose its storage.
 */
export const informedSlotsMin = 2;

/**
 * The learners that may be added through /v3 (etcd's --max-learners default). More fail with
 * TooManyLearners.
 */
export const learnersMax = 1;

/** The timeout of a request that specifies none. */
export const defaultRequestTimeoutMs = 5_000;

/** The longest timeout that a client may request. */
export const maxRequestTimeoutMs = 60_000;

/** Version of the router-member and member-member protocols (member.proto, peer.proto). */
export const protocolVersion = 1;

/** The longest delay that the runtime's timers support. A longer timer fires at once. */
export const timerMaxMs = 2 ** 31 - 1;

/** A member's disk counts as slow if a commit takes this long. */
export const slowCommitMs = 100;

/** A link counts as slow from this round trip on. The members' usual timeouts suit shorter ones. */
export const slowRoundTripMs = 400;

/**
 * Members of a tenant with local reads. A Durable Object can have six calls open at a time, and commits wait for every
 * member. A replacement may add one more member while it runs.
 */
export const localReadsMembersMax = 6;

/** A recovery raises the revision by at least this much, which is more than any turn applies. */
export const skippedRevisions = 1_000_000;

/** The default and the maximum of KEEP_USAGE_DAYS, and the longest range of an export. */
export const usageDaysMax = 400;

/** A dry run that starts from this cursor accepts opaque ones, which are faster. */
export const fastPlanCursor = '00';

/** A node that takes longer to respond to a ping, or to a similar query, counts as unreachable. */
export const pingTimeoutMs = 1_000;

/** The most keys and ranges that one turn covers (client/transaction/README.md). */
export const turnClaimsMax = 8;

/** The longest time for which the leader delays a read that asks for a turn. */
export const turnWaitMsMax = 3_000;
