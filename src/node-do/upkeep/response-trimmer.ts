/**
 * Shortens the queue of stored responses after a burst. Later idempotent writes would do that too, but a tenant may
 * get none, and would then keep tens of megabytes, and load their index whenever it wakes.
 *
 * Before the queue reaches its limit, this also adopts the rules that keep the responses to chosen keys.
 */
import { AlarmType } from '../../common/gen/maintenance_pb.js';
import { onceRepeatedMs } from '../../common/protocol/limits.ts';
import { chosenKeyRulesVersion } from '../../kv/common/rules-versions.ts';
import { encodeCommand } from '../commands.ts';
import type { Component } from '../component.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';

const stepTimeoutMs = 10_000;
const adoptionPauseMs = 1_000;

/** Resolves to null if a majority agrees with this member's clock. */
interface ClockCheck {
  refusal(deadline: number): Promise<string | null>;
}

export class ResponseTrimmer implements Component {
  readonly writes = true;
  isBusy = false;
  /** The wall time of the leader's next attempt. A new instance tries at once, so this need not be stored. */
  checkAt: number | null = null;
  /** While a member lacks the rules for chosen keys, the leader tries again at this time. */
  private adoptAt = 0;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly clockCheck: ClockCheck;

  constructor(platform: Platform, member: LocalMember, clockCheck: ClockCheck) {
    this.platform = platform;
    this.member = member;
    this.clockCheck = clockCheck;
  }

  afterTurn(): void {
    if (this.member.machine.responses.mayDisplaceChosen) this.protectChosen();
    if (!this.hasWork) {
      this.checkAt = null;
      return;
    }
    const now = this.platform.wallTime();
    if (this.checkAt !== null && now < this.checkAt) return;
    this.checkAt = now + onceRepeatedMs;
    if (this.isBusy) return;
    this.isBusy = true;
    Promise.resolve()
      .then(() => this.trim())
      .catch((error) => this.platform.log(`could not trim stored responses: ${String(error)}`))
      .finally(() => {
        this.isBusy = false;
        this.member.runEmptyTurn();
      });
  }

  private protectChosen(): void {
    const { member, platform } = this;
    if (member.core.role !== 'leader' || platform.now() < this.adoptAt) return;
    this.adoptAt = platform.now() + adoptionPauseMs;
    // A turn must not start another.
    void Promise.resolve().then(() => member.mayWriteRules(chosenKeyRulesVersion, this.adoptAt));
  }

  private get hasWork(): boolean {
    const { core, machine, isStopped } = this.member;
    if (machine.responses.surplus === 0 || isStopped) return false;
    return core.role === 'leader' && !machine.alarms.isRaised(AlarmType.CORRUPT);
  }

  /** Stops at the first response that a retry may still need. */
  private async trim(): Promise<void> {
    const { member, platform } = this;
    const { responses } = member.machine;
    while (this.hasWork && responses.hasOlderThan(onceRepeatedMs, platform.wallTime())) {
      const deadline = platform.now() + stepTimeoutMs;
      if (platform.hasOwnClock && (await this.clockCheck.refusal(deadline))) return;
      const value = { timeMs: BigInt(platform.wallTime()), ageMs: BigInt(onceRepeatedMs) };
      const outcome = await member.propose(
        encodeCommand({ case: 'trimResponses', value }),
        deadline,
      );
      const response =
        outcome.type === 'applied' && outcome.result.ok ? outcome.result.response : null;
      if (response?.case !== 'expire' || response.value.count === 0) return;
    }
  }
}
