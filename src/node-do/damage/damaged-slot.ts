/**
 * A slot whose member is damaged (consensus rule 18, src/node-do/damage/README.md).
 *
 * The member no longer takes part in its group, and its data stays untouched. The slot redirects
 * routers to the other members, and requests a replacement from the control plane until the group
 * has removed the member. A member whose group was given up stops in the same way (slot/given-up.ts).
 */
import { create } from '@bufbuild/protobuf';
import {
  type MemberReply,
  type MemberRequest,
  Redirect_Reason,
} from '../../common/gen/member_pb.js';
import { type Tombstone, Tombstone_Kind, TombstoneSchema } from '../../common/gen/peer_pb.js';
import type { MemberStatus } from '../../common/protocol/member.ts';
import { allMembers } from '../../raft/configuration.ts';
import type { Configuration } from '../../raft/types.ts';
import { toWireConfiguration } from '../codec.ts';
import { slotOf } from '../ids.ts';
import type { DamageMark, MarkHolder, Platform } from '../platform.ts';
import { failure, redirect } from '../service/replies.ts';
import { uninitializedStatus } from '../service/status.ts';
import { orElse } from './detection.ts';
import { loadMark, saveMark } from './mark.ts';
import { Salvage, type SlotContext } from './salvage.ts';
import { hasSlot, type Survey, survey } from './survey.ts';

/** Requests share the result of a survey for this long. */
const surveyValidMs = 1_000;
/** A failed write can restart the object, so the instances must not keep trying. */
const failedSavesMax = 3;
/** For this long, surveys request a hash check. A member that is never replaced must not cause one every hour. */
const hashCheckWindowMs = 60_000;
const reportMinMs = 5_000;
const reportMaxMs = 3_600_000;

export const remedy =
  'an operator can recover the tenant from one member with POST /v1/recover, or restore it from a backup';

export class DamagedSlot {
  private readonly context: SlotContext;
  private readonly platform: Platform;
  private readonly holder: MarkHolder;
  private current: DamageMark;
  private lastSurvey: { readonly result: Promise<Survey>; validUntil: number } | null = null;
  private openedSalvage: Salvage | null | undefined;
  private isClosed = false;

  constructor(context: SlotContext, mark: DamageMark) {
    const holder = context.platform.markHolder;
    this.context = context;
    this.platform = context.platform;
    this.holder = holder;
    this.current = mark;
    const { disk } = this.platform;
    const where = disk ? `. Its database file is ${disk.name}` : '';
    if (!holder.mark && !this.isRemoved)
      this.platform.log(
        `member ${this.platform.slot} is damaged and has stopped serving: ${mark.reason}${where}`,
      );
    holder.mark = mark;
  }

  get mark(): DamageMark {
    return this.current;
  }

  /**
   * The slot presents itself as one that has lost its storage, which members of all versions
   * understand.
   */
  get tombstone(): Tombstone {
    const { groupId, members } = this.mark;
    const known = members && { members: toWireConfiguration(members) };
    return create(TombstoneSchema, { kind: Tombstone_Kind.LOST, groupId, ...known });
  }

  /** Null if the member's data cannot be opened. */
  get salvage(): Salvage | null {
    if (this.openedSalvage === undefined) this.openedSalvage = Salvage.open(this.context);
    return this.openedSalvage;
  }

  private get isRemoved(): boolean {
    const { members, givenUp } = this.mark;
    return givenUp !== undefined || (members !== null && !hasSlot(members, this.platform.slot));
  }

  /** Called once in each instance, and at each alarm. It must not be called within a transaction. */
  async report(): Promise<void> {
    const { platform } = this;
    this.update({});
    if (this.isClosed || this.isRemoved) return;
    const ageMs = platform.wallTime() - this.mark.foundAt;
    platform.setAlarm(platform.wallTime() + Math.min(reportMaxMs, Math.max(reportMinMs, ageMs)));
    await this.survey();
    if (this.isClosed) return;
    if (this.isRemoved) platform.setAlarm(null);
    else platform.reportUnresponsiveVoter('', true);
  }

  /** Called if the database was also rolled back, so that nothing is read from it. */
  distrustData(): void {
    this.openedSalvage = null;
  }

  onTimer(): void {
    this.openedSalvage?.member.onTimer();
  }

  /** Records the group's members, as announced by a leader. */
  remember(groupId: string, members: Configuration): void {
    if (groupId !== this.mark.givenUp) this.update({ groupId, members });
  }

  async serve(request: MemberRequest): Promise<MemberReply> {
    // A router first tries the other members, and returns with a suspicion if they have no leader.
    const isFirstTry = request.suspectTerm === undefined && !request.serializable;
    const hasOthers = this.mark.members?.voters.some((id) => slotOf(id) !== this.platform.slot);
    if (this.isRemoved || (isFirstTry && hasOthers)) return this.redirectToOthers();
    const { quorum, sound } = await this.survey();
    if (this.isClosed || this.isRemoved) return this.redirectToOthers();
    const problem = `member ${this.platform.slot} is damaged`;
    if (quorum === 'unknown')
      return failure(
        'Stopped',
        false,
        `${problem}, and no majority of sound members responds; if they do not return, ${remedy}`,
      );
    if (quorum !== 'lost') return this.redirectToOthers();
    const canOthersServe = request.serializable && sound.length > 0;
    if (canOthersServe && this.mark.hasWrongValues) return this.redirectToOthers();
    const { salvage } = this;
    const reads = salvage?.member.isCurrent ? 'reads' : 'serializable reads';
    const left = salvage ? `, so only ${reads} of undamaged keys work` : '';
    const detail = `${problem}, and no majority of sound members is left${left}; ${remedy}`;
    const reply = await salvage?.serve(request);
    return reply ?? (canOthersServe ? this.redirectToOthers() : failure('Corrupt', false, detail));
  }

  /** Whether the group can do without this member, so that it must not be recovered from here. */
  async hasSoundMajority(): Promise<boolean> {
    if (this.mark.givenUp) return false;
    const { quorum } = await this.survey();
    return this.isRemoved || quorum === 'all-sound' || quorum === 'majority';
  }

  status(): MemberStatus {
    const { platform } = this;
    const { reason, foundAt, groupId, members, givenUp } = this.mark;
    const databaseBytes = orElse(() => platform.databaseBytes(), 0);
    return {
      ...uninitializedStatus,
      tenant: platform.tenant,
      place: platform.slot,
      born: false,
      incarnation: null,
      groupId: givenUp || groupId || null,
      voters: members?.voters.map(slotOf) ?? [],
      learners: members?.learners.map(slotOf) ?? [],
      databaseBytes,
      counters: structuredClone(this.context.counters),
      damage: { reason, foundAt, isReusable: !givenUp && !platform.hasRoomFor(databaseBytes) },
    };
  }

  /** Called when the slot has been erased or recovered. */
  close(): void {
    this.isClosed = true;
    this.holder.mark = undefined;
    this.openedSalvage?.member.stop();
    this.platform.setAlarm(null);
  }

  private redirectToOthers(): MemberReply {
    const { members } = this.mark;
    const slots = members ? allMembers(members).map(slotOf) : [];
    return redirect({ reason: Redirect_Reason.NOT_BORN, places: slots });
  }

  private survey(): Promise<Survey> {
    const { platform, lastSurvey } = this;
    if (lastSurvey && platform.now() < lastSurvey.validUntil) return lastSurvey.result;
    const isNew = platform.wallTime() - this.mark.foundAt < hashCheckWindowMs;
    const result = survey(platform, this.mark.members, isNew).then((found) => {
      const { quorum, members } = found;
      next.validUntil = platform.now() + surveyValidMs;
      this.update({ members, isCertain: this.mark.isCertain || quorum === 'all-sound' });
      return found;
    });
    const next = { result, validUntil: Number.POSITIVE_INFINITY };
    this.lastSurvey = next;
    return result;
  }

  private update(change: Partial<DamageMark>): void {
    if (this.isClosed) return;
    const mark = { ...this.mark, ...change };
    this.current = mark;
    this.holder.mark = mark;
    const { failedSaves = 0 } = mark;
    if (!mark.isCertain || failedSaves >= failedSavesMax) return;
    const { sql } = this.platform;
    try {
      if (JSON.stringify(loadMark(sql)) !== JSON.stringify(mark))
        this.platform.transaction(() => saveMark(sql, mark));
    } catch {
      this.current = { ...mark, failedSaves: failedSaves + 1 };
      this.holder.mark = this.current;
    }
  }
}
