/**
 * The invariants of Raft, checked after every turn of every instance, over all history.
 *
 * An oracle: it sees all members at once, and nothing of the core depends on it. A violation
 * throws, with what was seen.
 */
import { allMembers } from '../../../src/raft/configuration.ts';
import type { RaftCore } from '../../../src/raft/core.ts';
import type { State } from '../../../src/raft/state.ts';
import type {
  Configuration,
  Effects,
  Entry,
  LogIndex,
  MemberId,
  Message,
  Payload,
  Term,
} from '../../../src/raft/types.ts';
import type { Instance } from './group.ts';
import type { Storage } from './storage.ts';

interface Before {
  readonly role: string;
  readonly term: Term;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
}

/**
 * Returns the core's private state, for tests of things that no public method exposes (progress,
 * checks in flight).
 */
export function stateOf(core: RaftCore): State {
  return (core as unknown as { state: State }).state;
}

export class Checks {
  private readonly leaders = new Map<Term, MemberId>();
  /**
   * The previous term and the content of each entry, by index/term. Log Matching holds if these are
   * equal in all logs.
   */
  private readonly entries = new Map<string, { prevTerm: Term; content: string }>();
  /**
   * The entries that some member knows to be committed, each with the lowest term in which that was
   * known.
   */
  private readonly committed: { term: Term; knownInTerm: Term }[] = [];
  private readonly votes = new Map<string, MemberId>();
  private readonly readFloors = new Map<string, LogIndex>();
  /** The newest configuration that some member knows to be committed. */
  private newestCommitted: { index: LogIndex; configuration: Configuration };

  constructor(founding: Configuration) {
    this.newestCommitted = { index: 0, configuration: founding };
  }

  /** The highest index that some member knows to be committed. */
  get committedIndex(): LogIndex {
    return this.committed.length;
  }

  isCommitted(index: LogIndex, term: Term): boolean {
    return this.committed[index - 1]?.term === term;
  }

  before({ core }: Instance): Before {
    return {
      role: core.role,
      term: core.term,
      commit: core.commitIndex,
      applied: core.appliedIndex,
      firstIndex: core.firstIndex,
      lastIndex: core.lastIndex,
    };
  }

  /** Only a rolled-back storage or a superseded instance may be reported as lost. */
  loses({ id, superseded }: Instance, storage: Storage): void {
    assert(superseded || storage.wasRolledBack, `${id} takes itself for lost`);
  }

  leaves({ id }: Instance, storage: Storage): void {
    const { index, configuration } = this.newestCommitted;
    // A member may leave although it was re-added, if it does not know that yet. It then has to be
    // added again.
    const knows = storage.lastIndex >= index;
    const isNamed = allMembers(configuration).includes(id);
    assert(!isNamed || !knows, `${id} takes itself for removed`);
  }

  readBegins(key: string): void {
    this.readFloors.set(key, this.committedIndex);
  }

  /** A retransmitted check still covers only the reads that began before it was first sent. */
  private checkBegins(key: string): void {
    if (!this.readFloors.has(key)) this.readBegins(key);
  }

  readGranted(key: string, index: LogIndex): void {
    const floor = this.readFloors.get(key);
    assert(floor !== undefined, `read ${key} was granted, but never began or twice`);
    this.readFloors.delete(key);
    assert(index >= floor, `read ${key} granted at ${index}, but ${floor} was committed before it`);
  }

  /** A follower that takes a leader as confirmed may rely on the index that comes with it. */
  readReplyArrives({ core, id, boot }: Instance, message: Message): void {
    if (message.type !== 'readReply' || message.refused || message.toBoot !== boot) return;
    const check = stateOf(core).suspicion?.check;
    if (message.term < core.term || check?.id !== message.id || check.leader !== message.from)
      return;
    const floor = this.readFloors.get(`${id}/${boot}/check ${message.id}`) ?? 0;
    assert(message.index >= floor, `${id} was told index ${message.index}, below ${floor}`);
  }

  persists(id: MemberId, storage: Storage, effects: Effects): void {
    const { hardState, truncateFrom, append } = effects;
    const old = storage.hardState;
    if (hardState) {
      assert(hardState.term >= old.term, `${id}: the durable term fell`);
      if (hardState.term === old.term && old.vote !== null)
        assert(hardState.vote === old.vote, `${id}: the vote changed within term ${old.term}`);
    }
    const installed = effects.chunks.findLast(({ install }) => install)?.install;
    const end = installed?.index ?? storage.lastIndex;
    let last = truncateFrom === null ? end : truncateFrom - 1;
    let prevTerm = installed?.index === last ? installed.term : (storage.term(last) ?? -1);
    for (const entry of append) {
      assert(entry.index === last + 1, `${id}: entry ${entry.index} persisted after ${last}`);
      this.checkLogMatching(id, entry, prevTerm);
      last = entry.index;
      prevTerm = entry.term;
    }
  }

  private checkLogMatching(id: MemberId, { index, term, payload }: Entry, prevTerm: Term): void {
    const key = `${index}/${term}`;
    const content = describe(payload);
    const known = this.entries.get(key);
    if (!known) this.entries.set(key, { prevTerm, content });
    else
      assert(
        known.content === content && known.prevTerm === prevTerm,
        `${id}: log matching broken at index ${index} term ${term}`,
      );
  }

  after(instance: Instance, storage: Storage, effects: Effects, before: Before): void {
    const { core, id } = instance;
    assert(core.term >= before.term, `${id}: the term fell`);
    assert(core.commitIndex >= before.commit, `${id}: the commit index fell`);
    assert(core.appliedIndex >= before.applied, `${id}: the applied index fell`);
    assert(core.firstIndex >= before.firstIndex, `${id}: the log begins earlier than before`);
    assert(core.commitIndex <= core.lastIndex, `${id}: commit beyond the log`);
    assert(core.appliedIndex <= core.commitIndex, `${id}: applied beyond commit`);
    if (!instance.superseded)
      assert(core.lastIndex === storage.lastIndex, `${id}: core and storage differ`);
    this.checkCommitted(instance, storage, before);
    assert(
      !instance.stoodDown || core.role === 'follower',
      `${id}: campaigns or leads, and cannot apply`,
    );
    if (core.role === 'leader') {
      this.checkLeader(instance, storage, effects, before);
      if (!instance.superseded) this.checkIdle(instance);
    }
    for (const message of effects.messages) this.checkMessage(instance, storage, message);
  }

  private checkCommitted({ core, id }: Instance, storage: Storage, before: Before): void {
    for (let index = before.commit + 1; index <= core.commitIndex; index += 1) {
      const known = this.committed[index - 1];
      // Entries that came with a snapshot are not in the log, except for the last index and term.
      if (index < storage.start.index && known) continue;
      const term = storage.term(index) ?? -1;
      this.noteConfiguration(storage, index);
      if (known) {
        assert(known.term === term, `${id}: another entry was committed at ${index}`);
        known.knownInTerm = Math.min(known.knownInTerm, core.term);
      } else this.committed.push({ term, knownInTerm: core.term });
    }
  }

  private noteConfiguration(storage: Storage, index: LogIndex): void {
    const payload = storage.entry(index)?.payload;
    if (payload?.type !== 'configuration' || index <= this.newestCommitted.index) return;
    this.newestCommitted = { index, configuration: payload.configuration };
  }

  /** An idle leader has brought every responsive follower up to date (src/raft/README.md). */
  private checkIdle({ core, id }: Instance): void {
    const state = stateOf(core);
    if (state.role.type !== 'leader' || !state.role.awake || core.nextDeadline() !== null) return;
    assert(core.configuration.outgoing.length === 0, `${id} rests in a joint configuration`);
    assert(core.commitIndex === core.lastIndex, `${id} rests with an uncommitted entry`);
    for (const [peer, { match, ackedCommit, onRepairList }] of state.role.progress)
      assert(
        onRepairList || (match === core.lastIndex && ackedCommit === core.commitIndex),
        `${id} rests while ${peer} lacks something`,
      );
  }

  private checkLeader(
    instance: Instance,
    storage: Storage,
    effects: Effects,
    before: Before,
  ): void {
    const { core, id } = instance;
    const known = this.leaders.get(core.term);
    assert(known === undefined || known === id, `two leaders in term ${core.term}`);
    this.leaders.set(core.term, id);
    if (before.role === 'leader' && before.term === core.term) {
      assert(effects.truncateFrom === null, `${id}: a leader overwrote its log`);
      assert(core.lastIndex >= before.lastIndex, `${id}: a leader's log became shorter`);
    }
    if (core.commitIndex > before.commit && before.role === 'leader')
      assert(
        storage.term(core.commitIndex) === core.term,
        `${id}: a leader committed an entry of an older term by counting`,
      );
    for (const [at, { term, knownInTerm }] of this.committed.entries())
      assert(
        knownInTerm >= core.term || at + 1 < storage.start.index || storage.term(at + 1) === term,
        `${id}: the leader of term ${core.term} lacks committed entry ${at + 1}`,
      );
  }

  /** Each follower's storage holds the entry at the leader's match index for it. */
  checkProgress(leader: Instance, storageOf: (id: MemberId) => Storage): void {
    const { role, log } = stateOf(leader.core);
    if (role.type !== 'leader') return;
    for (const [peer, { match, next }] of role.progress) {
      assert(match < next, `${leader.id}: match < next for ${peer}`);
      assert(match <= log.lastIndex, `${leader.id}: match of ${peer} is beyond the log`);
      const theirs = storageOf(peer);
      const ours = storageOf(leader.id);
      if (theirs.removalReason !== null || theirs.hardState.term > leader.core.term) continue;
      const isCompacted = match < theirs.start.index || match < ours.start.index;
      assert(
        isCompacted || theirs.term(match) === ours.term(match),
        `${leader.id}: ${peer} does not hold ${match}`,
      );
    }
  }

  private checkMessage(instance: Instance, storage: Storage, message: Message): void {
    const { id, boot } = instance;
    switch (message.type) {
      case 'voteReply': {
        if (!message.granted) return;
        const key = `${id}/${message.requestTerm}`;
        const earlier = this.votes.get(key) ?? message.to;
        assert(earlier === message.to, `${id} voted twice in term ${message.requestTerm}`);
        this.votes.set(key, message.to);
        const { term, vote } = storage.hardState;
        if (term === message.requestTerm)
          assert(vote === message.to, `${id}: a vote left before it was durable`);
        return;
      }
      case 'appendReply':
        // In a turn that went on to a newer term, the end of the log may be gone again.
        if (message.ok && message.term === storage.hardState.term)
          assert(message.index <= storage.lastIndex, `${id} acknowledged what it does not hold`);
        return;
      case 'readRequest':
        // A superseded instance's request covers no client read, because none began on it.
        if (!instance.superseded) this.checkBegins(`${id}/${boot}/check ${message.id}`);
        return;
      case 'append':
      case 'preVote':
      case 'vote':
      case 'preVoteReply':
      case 'readReply':
      case 'snapshot':
      case 'snapshotReply':
      case 'timeoutNow':
      case 'suspicion':
        return;
    }
  }
}

export function describe(payload: Payload): string {
  if (payload.type === 'data') return Buffer.from(payload.data).toString();
  return payload.type === 'noop' ? '' : JSON.stringify(payload.configuration);
}

function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new Error(`invariant: ${message}`);
}
