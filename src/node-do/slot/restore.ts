/**
 * Restores a tenant from a snapshot (docs/operate/backups.md), in slot 1 or in an appointed slot (founder.ts),
 * before its group is created. The chunks fill staging tables next to those of an empty state machine. The last step installs them
 * and creates a group with this one member, in one transaction. Until then the slot counts as
 * uninitialized.
 *
 * The remains of an attempt never block anything: another attempt replaces them, and so does the
 * creation of a group.
 */
import { create } from '@bufbuild/protobuf';
import {
  type Occupant,
  OccupantSchema,
  RestoreReply_Outcome as Outcome,
  type RestoreChunk,
  type RestoreCommit,
  type RestoreReply,
  RestoreReplySchema,
  type RestoreRequest,
} from '../../common/gen/backup_pb.js';
import {
  type BirthRecord,
  BirthRecordSchema,
  type Configuration,
} from '../../common/gen/peer_pb.js';
import { installable } from '../../kv/snapshot/format.ts';
import { StateMachine } from '../../kv/state-machine.ts';
import { allMembers } from '../../raft/configuration.ts';
import { fromWireConfiguration } from '../codec.ts';
import { slotOf } from '../ids.ts';
import { inPages } from '../pages.ts';
import type { Platform } from '../platform.ts';
import { noPlan, saveBirth, saveVacancy } from '../storage/identity.ts';
import { clearLog, initializeAfter } from '../storage/log-store.ts';
import { birthTimeoutMs, type Founder } from './founder.ts';
import type { SlotState } from './state.ts';

/**
 * For this long after the last chunk, no other group may be created here. After that, the client is
 * presumed gone.
 */
const inProgressMs = 60_000;
/** The remains of an attempt are deleted after this long. */
const abandonedMs = 3_600_000;
const rowsPerStep = 1_000;

export class Restore {
  private readonly platform: Platform;
  private readonly state: SlotState;
  private readonly founder: Founder;
  /** The state machine with the chunks received so far, or null if it must be opened from disk. */
  private machine: StateMachine | null = null;
  private lastRequestAt: number | null = null;

  constructor(state: SlotState, founder: Founder) {
    this.platform = state.platform;
    this.state = state;
    this.founder = founder;
  }

  private get isFresh(): boolean {
    return !this.state.identity?.birth && !this.state.identity?.tombstone;
  }

  private get mayReceive(): boolean {
    return this.isFresh || this.founder.appointedGroup !== null;
  }

  get isInProgress(): boolean {
    return this.lastRequestAt !== null && this.platform.now() - this.lastRequestAt < inProgressMs;
  }

  async serve({ id, step }: RestoreRequest): Promise<RestoreReply> {
    if (step.case === 'inspect')
      return create(RestoreReplySchema, { outcome: Outcome.DONE, occupant: occupant(this.state) });
    if (step.case === 'vacate') return this.vacate(step.value);
    if (!this.mayReceive) return this.replyIfUsed(id);
    switch (step.case) {
      case 'begin':
        return this.begin(id);
      case 'chunk':
        return this.chunks(id, step.value);
      case 'commit':
        return this.commit(id, step.value);
      case 'abandon':
        return this.abandon(id);
      default:
        return restoreReply(Outcome.UNKNOWN);
    }
  }

  /**
   * The sender has decided that this slot holds nothing of value (src/control/restore/vacate.ts).
   * That is true only while the log has not grown. A delayed request finds another incarnation.
   */
  private vacate(seen: Occupant): RestoreReply {
    if (this.isFresh) return restoreReply(Outcome.DONE);
    const { incarnation, groupId, lastIndex, isUsed } = occupant(this.state);
    const isSame = incarnation === seen.incarnation && groupId === seen.groupId;
    if (!isSame || isUsed || lastIndex > seen.lastIndex) return restoreReply(Outcome.BORN);
    this.machine = null;
    clearSlot(this.state);
    return restoreReply(Outcome.DONE);
  }

  /** A group has been created, so the chunks of any attempt are gone. */
  private replyIfUsed(id: string): RestoreReply {
    this.machine = null;
    this.lastRequestAt = null;
    if (this.state.identity?.birth?.groupId !== id) return restoreReply(Outcome.BORN);
    // The response to the last step was lost, and the client is retrying.
    return restoredReply(this.state.member?.machine);
  }

  private async begin(id: string): Promise<RestoreReply> {
    const refusal = await this.refusal(id, 'upload');
    if (refusal) return refusal;
    this.recordActivity();
    if (!this.staged()) this.write(() => StateMachine.create(this.platform.sql));
    // Another attempt may have started, or a group may have been created, between two steps.
    for (let machine = this.staged(); machine; machine = this.staged()) {
      const staged = machine;
      let ready = false;
      this.write(() => {
        ready = staged.beginReceive(id);
        if (!ready) staged.clearStep(rowsPerStep);
      });
      if (ready) return restoreReply(Outcome.DONE);
      await this.platform.yieldTurn();
      if (!this.mayReceive) return this.replyIfUsed(id);
    }
    return restoreReply(Outcome.FORGOTTEN);
  }

  /** Lets other events run between chunks. */
  private async chunks(id: string, { number, data }: RestoreChunk): Promise<RestoreReply> {
    for (const [at, chunk] of data.entries()) {
      if (at > 0) await this.platform.yieldTurn();
      if (!this.mayReceive) return this.replyIfUsed(id);
      const reply = this.chunk(id, number + at, chunk);
      if (reply.outcome !== Outcome.DONE) return reply;
    }
    return restoreReply(Outcome.DONE);
  }

  private chunk(id: string, number: number, data: Uint8Array): RestoreReply {
    const machine = this.staged();
    const cursor = machine?.receiving?.id === id ? machine.receiving.cursor : null;
    if (!machine || cursor === null) return restoreReply(Outcome.FORGOTTEN);
    this.recordActivity();
    const expected = Number(cursor);
    if (number < expected) return restoreReply(Outcome.DONE);
    if (number !== expected) return restoreReply(Outcome.FORGOTTEN);
    const chunk = installable(data, this.state.code.rules);
    if (!chunk)
      return restoreReply(
        Outcome.UNREADABLE,
        `chunk ${number} is in a format that this version cannot read`,
      );
    return this.attempt(() => {
      const receipt = machine.receiveChunk(id, cursor, chunk, String(number + 1));
      if (receipt !== 'received') throw new Error(`kv: chunk ${number} is ${receipt}`);
    });
  }

  private async commit(id: string, options: RestoreCommit): Promise<RestoreReply> {
    const { chunks, bumpRevision, tokens, settings, runsTasks } = options;
    const refusal = await this.refusal(id, 'birth');
    if (refusal) return refusal;
    if (chunks === 0) return restoreReply(Outcome.UNREADABLE, 'the snapshot is empty');
    const machine = this.staged();
    const isComplete = machine?.receiving?.id === id && machine.receiving.cursor === String(chunks);
    if (!machine || !isComplete) return restoreReply(Outcome.FORGOTTEN);
    const groupId = this.founder.appointedGroup ?? id;
    let birth: BirthRecord | undefined;
    const reply = this.attempt(() => {
      machine.completeReceive();
      machine.install(Number(bumpRevision));
      machine.renewSecret(this.newSecret());
      machine.addServiceRecords(tokens, settings);
      if (runsTasks !== undefined) machine.moveCallsTo(runsTasks ? this.platform.deployment() : '');
      birth = recordRestored(this.state, groupId, machine.appliedIndex, options);
    });
    if (!birth || reply.outcome !== Outcome.DONE) return reply;
    this.machine = null;
    this.lastRequestAt = null;
    this.platform.setAlarm(null);
    await startRestored(this.state, birth);
    return restoredReply(machine);
  }

  /**
   * Deletes the data of an attempt whose client has stopped sending, which would otherwise stay
   * forever. The alarm may fire early or late, so it only triggers a check.
   */
  onAlarm(): void {
    const machine = this.staged();
    if (!machine) return;
    // This instance may stop before everything is deleted.
    this.scheduleCleanup();
    // If the deletion fails, the next alarm continues it.
    if (!this.isInProgress) this.clear(machine).catch(() => {});
  }

  private async abandon(id: string): Promise<RestoreReply> {
    const machine = this.staged();
    if (machine?.receiving?.id !== id) return restoreReply(Outcome.FORGOTTEN);
    await this.clear(machine);
    return restoreReply(Outcome.DONE);
  }

  /**
   * Deletes the staged data in bounded steps. If this instance stops, the alarm or the next attempt
   * continues.
   */
  private async clear(machine: StateMachine): Promise<void> {
    this.lastRequestAt = null;
    this.write(() => machine.abandonReceive());
    await inPages(this.platform, this.clearing(machine), () => this.machine === machine);
    // Another attempt, or a group, may have begun meanwhile.
    if (this.lastRequestAt === null && this.mayReceive) this.platform.setAlarm(null);
  }

  private *clearing(machine: StateMachine): Generator<void, void> {
    for (; machine.clearPending(); yield) this.write(() => machine.clearStep(rowsPerStep));
  }

  private recordActivity(): void {
    this.lastRequestAt = this.platform.now();
    this.scheduleCleanup();
  }

  private scheduleCleanup(): void {
    this.platform.setAlarm(this.platform.wallTime() + abandonedMs);
  }

  /**
   * Returns the reason why no group may be created here, or null if one may be created in this
   * turn.
   */
  private async refusal(id: string, step: 'upload' | 'birth'): Promise<RestoreReply | null> {
    const state = await this.founder.checkUnused(step);
    // Other events ran while the slots were queried.
    if (!this.mayReceive) return this.replyIfUsed(id);
    if (state === 'exists') return restoreReply(Outcome.BORN);
    return state === 'unreachable' ? restoreReply(Outcome.UNREACHABLE) : null;
  }

  /** Returns null if no attempt has left data here. */
  private staged(): StateMachine | null {
    const { platform, code } = this.state;
    if (!this.mayReceive || !StateMachine.exists(platform.sql)) return null;
    this.machine ??= StateMachine.open(platform.sql, {}, code.rules);
    return this.machine;
  }

  /**
   * A sender abandons a snapshot that is UNREADABLE, so a storage error must never be reported that
   * way.
   */
  private attempt(work: () => void): RestoreReply {
    try {
      this.write(work);
      return restoreReply(Outcome.DONE);
    } catch (error) {
      if (isInvalidData(error)) return restoreReply(Outcome.UNREADABLE, String(error));
      const detail = `member ${this.platform.slot} could not store the snapshot: ${error}`;
      return restoreReply(Outcome.UNREACHABLE, detail);
    }
  }

  /** Returns 32 random bytes, which sign users' tokens. */
  private newSecret(): Uint8Array {
    const ids = Array.from({ length: 4 }, () => this.platform.randomId());
    return Uint8Array.fromHex(ids.join(''));
  }

  private write(work: () => void): void {
    try {
      this.platform.transaction(work);
    } catch (error) {
      // The state machine in memory may be ahead of the rows.
      this.machine = null;
      throw error;
    }
  }
}

/** Whether the key store, or a constraint of its tables, has rejected the content of a chunk. */
function isInvalidData(error: unknown): boolean {
  if (error instanceof RangeError) return true;
  return error instanceof Error && /^kv: |constraint failed|datatype mismatch/.test(error.message);
}

function restoreReply(outcome: Outcome, detail = ''): RestoreReply {
  return create(RestoreReplySchema, { outcome, detail });
}

function restoredReply(machine: StateMachine | undefined): RestoreReply {
  return create(RestoreReplySchema, {
    outcome: Outcome.DONE,
    revision: BigInt(machine?.revision ?? 0),
    hasCalls: machine?.calls.isEmpty === false,
  });
}

function occupant(state: SlotState): Occupant {
  const { incarnation = '', tombstone = null } = state.identity ?? {};
  if (!state.member) {
    const named = tombstone?.members ? allMembers(fromWireConfiguration(tombstone.members)) : [];
    const hasTombstone = tombstone !== null;
    return create(OccupantSchema, { incarnation, hasTombstone, places: named.map(slotOf) });
  }
  state.member.catchUp();
  const { core, machine, birth, self } = state.member;
  const members = allMembers(core.configuration);
  return create(OccupantSchema, {
    incarnation,
    groupId: birth.groupId,
    places: members.map(slotOf),
    lastIndex: BigInt(core.lastIndex),
    isUsed: machine.isUsed,
    isAlone: members.every((id) => id === self) && machine.appliedIndex === core.lastIndex,
  });
}

/** Deletes the member or the tombstone, so that the slot is fresh. */
function clearSlot(state: SlotState): void {
  const { sql } = state.platform;
  state.member?.leaveGroup('lost');
  if (state.isLost) state.ensureIdentity();
  const incarnation = state.platform.randomId();
  state.platform.transaction(() => {
    if (StateMachine.exists(sql)) {
      clearLog(sql);
      StateMachine.destroy(sql);
    }
    saveVacancy(sql, incarnation);
  });
  state.updateIdentity({ incarnation, birth: null, tombstone: null, plan: noPlan });
}

/**
 * A restored group begins with one member. Other founding members would have votes before they
 * have the state, and could elect a leader without it. They are added later, like any new member.
 * Must be called within a transaction.
 */
function recordRestored(
  state: SlotState,
  groupId: string,
  index: number,
  { fitsByDefault }: RestoreCommit,
): BirthRecord {
  const { sql, slot } = state.platform;
  const { incarnation } = state.ensureIdentity();
  const founding = { voters: [{ place: slot, incarnation }], outgoing: [], learners: [] };
  const rulesVersion = state.code.rules;
  const birth = create(BirthRecordSchema, {
    groupId,
    size: 1,
    founding,
    rulesVersion,
    fitsByDefault,
    successorMs: BigInt(state.platform.wallTime()),
  });
  saveBirth(sql, birth);
  initializeAfter(sql, index, fromWireConfiguration(birth.founding as Configuration));
  return birth;
}

/** Resolves when the member leads, or has tried to. */
async function startRestored(state: SlotState, birth: BirthRecord): Promise<void> {
  const identity = state.updateIdentity({ birth, tombstone: null, plan: noPlan });
  const deadline = state.platform.now() + birthTimeoutMs;
  await state.startMember(identity, birth).findLeader(0, deadline);
}
