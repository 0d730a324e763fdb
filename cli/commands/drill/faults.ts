/**
 * Crashes the leader, cuts off locations, and measures each outage. Meanwhile it writes a new key at each
 * interval, because the load overwrites its few keys, which could hide a lost write.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { cutOffMsMax } from '../../../src/common/protocol/drill.ts';
import { moveLeader, type Status } from '../deep/members.ts';
import { type Location, nullIfFailed, type ScratchTenant } from './scratch.ts';

export interface Outage {
  readonly fault: string;
  /** Whether the fault hit the leader. */
  readonly leader: boolean;
  /** Whether writes succeeded despite the fault. Null if the fault could not be confirmed. */
  readonly survived: boolean | null;
  /** The longest time until a write was acknowledged, including retries. */
  readonly outage_ms: number;
}

/** Leaves time to end a cut-off before it expires. */
const failoverMsMax = cutOffMsMax / 2;
/** Without a quorum, no write is expected, so the drill waits only as long as a failover usually takes. */
const noQuorumWaitMs = 3_000;

export class Faults {
  /** The acknowledged writes. `neededMs` is when the first attempt after the previous one was sent. */
  readonly writes: { key: string; neededMs: number; sentMs: number; doneMs: number }[] = [];
  private readonly tenant: ScratchTenant;
  /** Each fault is observed for at least this long. */
  private readonly holdMs: number;
  private readonly writing: Promise<void>;
  private isStopped = false;

  constructor(tenant: ScratchTenant, everyMs: number, holdMs: number) {
    this.tenant = tenant;
    this.holdMs = holdMs;
    this.writing = this.write(everyMs);
    // `stop` rethrows the error.
    this.writing.catch(() => {});
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.writing;
  }

  async crashLeader(): Promise<Outage> {
    const { tenant } = this;
    await this.awaitWrite();
    const before = await tenant.healthyStatus();
    const member = before.leader;
    const sinceMs = performance.now();
    await tenant.act({ action: 'abort', member });
    const [hasWritten] = await Promise.all([this.awaitWrite(), sleep(this.holdMs)]);
    const outage_ms = await this.outageSince(sinceMs);
    const isConfirmed = hasRestarted(member, before, await tenant.healthyStatus());
    const survived = isConfirmed ? hasWritten : null;
    return { fault: `crash of member ${member}`, leader: true, survived, outage_ms };
  }

  async cutOff({ name, members, voters, isCritical }: Location): Promise<Outage> {
    const { tenant } = this;
    const hasLeader = async () => voters.includes((await tenant.healthyStatus()).leader);
    const cutOffFor = (for_ms: number) =>
      Promise.all(members.map((member) => tenant.act({ action: 'cut-off', member, for_ms })));
    // Losing the leader too is the worst case.
    if (voters[0] && !(await hasLeader())) await moveLeader(tenant.connection, voters[0]);
    await this.awaitWrite();
    const leader = await hasLeader();
    const sinceMs = performance.now();
    await cutOffFor(cutOffMsMax);
    const [hasWritten] = await Promise.all([
      this.awaitWrite(isCritical ? noQuorumWaitMs : failoverMsMax),
      sleep(this.holdMs),
    ]);
    // A member that has restarted has forgotten its cut-off.
    const isConfirmed = (await cutOffFor(0)).every(({ was_cut_off }) => was_cut_off);
    const survived = isConfirmed ? hasWritten : null;
    return {
      fault: `loss of ${name}`,
      leader,
      survived,
      outage_ms: await this.outageSince(sinceMs),
    };
  }

  private async outageSince(sinceMs: number): Promise<number> {
    const isOver = await this.awaitWrite();
    const waits = this.writes.map(({ neededMs, doneMs }) => doneMs - Math.max(sinceMs, neededMs));
    return Math.round(isOver ? Math.max(...waits) : performance.now() - sinceMs);
  }

  /** Returns whether a write that is sent after this call is acknowledged in time. */
  private async awaitWrite(withinMs = failoverMsMax): Promise<boolean> {
    const sinceMs = performance.now();
    const hasWritten = () => (this.writes.at(-1)?.sentMs ?? 0) > sinceMs;
    while (!hasWritten() && performance.now() < sinceMs + withinMs) await sleep(20);
    return hasWritten();
  }

  private async write(everyMs: number): Promise<void> {
    let neededMs: number | null = null;
    for (let count = 1; !this.isStopped; count += 1) {
      const [key, sentMs] = [`written/${count}`, performance.now()];
      neededMs ??= sentMs;
      if (await this.tenant.connection.db.put(key, key).catch(nullIfFailed)) {
        this.writes.push({ key, neededMs, sentMs, doneMs: performance.now() });
        neededMs = null;
      }
      await sleep(everyMs);
    }
  }
}

export function hasRestarted(member: number, before: Status, after: Status): boolean {
  const bootIn = ({ members }: Status) => members.find(({ place }) => place === member)?.boot;
  return bootIn(before) !== bootIn(after);
}
