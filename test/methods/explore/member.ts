/**
 * One member between two turns, and how a turn of the real core changes it.
 *
 * A turn is one input, take() and the writes, as one step: take() is the point of durability
 * (docs/decisions/core.md), and the output gate holds messages back until the writes are durable.
 * The invariants of a single turn are checked here.
 */
import { RaftCore } from '../../../src/raft/core.ts';
import { joinEffects } from '../../../src/raft/effects.ts';
import type { State } from '../../../src/raft/state.ts';
import type {
  Boot,
  Configuration,
  Effects,
  Entry,
  LogIndex,
  MemberId,
  Message,
} from '../../../src/raft/types.ts';
import { stateOf } from '../../raft/support/checks.ts';
import { type Codec, encode, flag, member, oneOf, record, union } from './codec.ts';
import * as fields from './fields.ts';

/** The tombstone of a removed member. */
export interface RemovedMember {
  readonly type: 'gone';
  readonly self: MemberId;
}

export interface ExploredMember {
  readonly type: 'living';
  readonly founding: Configuration;
  /** This instance's boot number is durable. It is written with the first message. */
  readonly bootSaved: boolean;
  /** After a turn, everything in the state is durable, so the model needs no separate storage. */
  readonly state: State;
}

export type Member = RemovedMember | ExploredMember;

/** Needs the time that it was taken at: encode(memberCodec, member, renaming, state.now). */
export const memberCodec: Codec<Member> = union<Member>({
  gone: record({ type: oneOf('gone'), self: member }),
  living: record({
    type: oneOf('living'),
    founding: fields.configuration,
    bootSaved: flag,
    state: fields.state,
  }),
});

/**
 * Returns effects that it has already taken, which belong to the same turn, or whether the input
 * was accepted.
 */
export type Input = (core: RaftCore) => Effects | boolean | null;

export interface Turn {
  readonly next: Member;
  readonly accepted: boolean;
  readonly messages: readonly Message[];
  /** The entries that this turn learned to be committed. */
  readonly committed: readonly Entry[];
  readonly granted: readonly { readonly id: number; readonly index: LogIndex }[];
  readonly dropped: readonly number[];
}

export class Violation extends Error {}

export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new Violation(message);
}

/**
 * Proposes as the host does, because the entries that the first take() commits may make room for
 * the write.
 */
export function proposing(data: number): Input {
  return (core) => {
    const effects = core.take();
    core.propose(Uint8Array.of(data), 0);
    return effects;
  };
}

export function coreOf(state: State): RaftCore {
  return Object.assign(Object.create(RaftCore.prototype) as RaftCore, { state });
}

/** Restarts the member from its durable state. */
export function restarted({ founding, bootSaved, state }: ExploredMember): ExploredMember {
  const entries = fields.entriesOf(state.log);
  const configurations = [{ index: 0, configuration: founding }];
  for (const { index, payload } of entries)
    if (payload.type === 'configuration')
      configurations.push({ index, configuration: payload.configuration });
  const { term, vote, termLeader, termLeaderBoot, applied } = state;
  const bootState = {
    hardState: { term, vote, termLeader, termLeaderBoot },
    logStart: { index: 0, term: 0 },
    last: { index: state.log.lastIndex, term: state.log.lastTerm },
    applied,
    configurations: configurations.slice(-2),
    snapshot: null,
    receiving: null,
    canApply: true,
  };
  const log = {
    term: (index: LogIndex) => (index === 0 ? 0 : entries[index - 1]?.term),
    entries: (from: LogIndex, to: LogIndex) => entries.slice(from - 1, to),
    bytesFrom: () => 0,
  };
  const config = { self: state.self, bootState, log, settings: fields.settings };
  const core = new RaftCore(config, durableBoot(bootSaved, state) + 1, fields.random, 0);
  return { type: 'living', founding, bootSaved: false, state: stateOf(core) };
}

function durableBoot(bootSaved: boolean, { boot }: State): Boot {
  return bootSaved ? boot : boot - 1;
}

/** The next time that matters: a deadline, or the end of trust in an unresponsive leader. */
export function nextTime(state: State): number | null {
  const due = coreOf(state).nextDeadline();
  const trusts = state.role.type !== 'leader' && state.leader !== null;
  const trustEnds = state.leaderContact + fields.settings.electionTimeoutMs;
  if (!trusts || trustEnds <= state.now) return due;
  return due === null ? trustEnds : Math.min(due, trustEnds);
}

/** Changes `living.state`; throws a Violation, or the core's own error. */
export function takeTurn(living: ExploredMember, input: Input): Turn {
  const { state, founding } = living;
  const core = coreOf(state);
  const before = { ...state, role: state.role.type, log: fields.entriesOf(state.log) };
  const result = input(core);
  const last = core.take();
  const effects = result !== null && typeof result === 'object' ? joinEffects(result, last) : last;
  assert(!effects.lost, 'it takes itself for lost, and no storage went back in time');
  checkWrites(before, state, effects);
  for (const { index, term } of effects.committed) {
    assert(index === state.applied + 1, `it applies ${index} after ${state.applied}`);
    assert(state.log.term(index) === term, `it applies an entry ${index} that it does not hold`);
    core.applied(index);
  }
  checkState(before, state);
  for (const message of effects.messages) checkMessage(state, message);
  const bootSaved = living.bootSaved || effects.messages.length > 0;
  const next: Member = effects.removed
    ? { type: 'gone', self: state.self }
    : { type: 'living', founding, bootSaved, state };
  return {
    next,
    accepted: result === true,
    messages: effects.messages,
    committed: fields.entriesOf(state.log).slice(before.commit, state.commit),
    granted: effects.reads,
    dropped: effects.droppedReads,
  };
}

type Before = Omit<State, 'log' | 'role'> & { readonly role: string; readonly log: Entry[] };

/**
 * After the turn, the durable state equals the core's state, and a vote never changes within its
 * term.
 */
function checkWrites(before: Before, state: State, effects: Effects): void {
  const { hardState, truncateFrom, append } = effects;
  const durable = hardState ?? before;
  assert(durable.term >= before.term, 'the durable term fell');
  assert(
    durable.term > before.term || before.vote === null || durable.vote === before.vote,
    `it voted twice in term ${before.term}`,
  );
  assert(
    durable.term === state.term &&
      durable.vote === state.vote &&
      durable.termLeader === state.termLeader &&
      durable.termLeaderBoot === state.termLeaderBoot,
    'its term, vote or mark is not durable',
  );
  const log = truncateFrom === null ? [...before.log] : before.log.slice(0, truncateFrom - 1);
  log.push(...append);
  const held = fields.entriesOf(state.log);
  assert(
    log.length === held.length && log.every((entry, at) => sameEntry(entry, held[at])),
    'its log is not what is durable',
  );
  if (before.role === 'leader' && state.role.type === 'leader' && before.term === state.term)
    assert(truncateFrom === null, 'a leader overwrote its log');
}

function checkState(before: Before, state: State): void {
  const { commit, applied, log, role } = state;
  assert(commit >= before.commit, 'the commit index fell');
  assert(commit <= log.lastIndex, 'the commit index is beyond the log');
  assert(applied <= commit, 'it applied what it does not know to be committed');
  if (role.type !== 'leader') return;
  for (const { match, next } of role.progress.values()) {
    assert(match < next, 'match < next');
    assert(match <= log.lastIndex, 'match is beyond the log');
  }
}

/** No message reports state that is not durable. */
function checkMessage({ term, vote, log }: State, message: Message): void {
  if (message.type === 'voteReply' && message.granted)
    assert(
      message.requestTerm < term || vote === message.to,
      'it granted a vote that is not durable',
    );
  // In a turn that went on to a newer term the end of the log may be gone again.
  if (message.type === 'appendReply' && message.ok && message.term === term)
    assert(message.index <= log.lastIndex, 'it acknowledged what it does not hold');
}

export function sameEntry(one: Entry, other: Entry | undefined): boolean {
  if (one === other) return true;
  if (!other || one.index !== other.index || one.term !== other.term) return false;
  return encode(fields.entry, one) === encode(fields.entry, other);
}
