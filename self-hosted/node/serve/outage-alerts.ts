/**
 * Decides when a node announces that other nodes are down, and that they are back (docs/operate/managing-nodes.md).
 * Idle tenants notice no lost node, and a registry without a quorum runs no job, so this relies on neither.
 * The Worker builds and delivers the message (self-hosted/worker/endpoints/outage-alerts.ts).
 */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { NodeOutage } from '../../../src/common/reports/registry-health.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';

export interface ProbedNode {
  readonly name: string;
  readonly number: number;
  readonly isLeaving: boolean;
  readonly isThere: boolean;
}

/** An ordinary restart takes less. */
const downAfterMs = 30_000;
/** Nodes that fail together cause one alert, and nodes that return one after another cause one recovery. */
const settleMs = { usual: 6_000, partialRecovery: 30_000 };
/** After a longer absence, this node cannot tell whether a peer has been back in between. */
const savedFailureMaxMs = 120_000;

const noOutage: NodeOutage = { down: [], hasQuorum: true };

interface Saved extends NodeOutage {
  /** The peers that fail their probes, and since when. */
  readonly failing?: readonly [string, number][];
}

export class OutageAlerts {
  private readonly own: number;
  private readonly file: string;
  private readonly report: (outage: NodeOutage) => Promise<boolean>;
  private readonly failingSinceMs = new Map<string, number>();
  private savedFailures: readonly [string, number][] = [];
  private seen = { view: '', sinceMs: 0, isHandled: true };
  private outage = noOutage;
  /** Whether this node has announced the outage, and so must also announce its changes and its end. */
  private isSender = false;
  private isReporting = false;
  private reported = this.outage;

  /** `file` holds the failures and the announced outage across restarts. `report` returns false to be called again. */
  constructor(own: number, file: string, report: (outage: NodeOutage) => Promise<boolean>) {
    this.own = own;
    this.file = file;
    this.report = report;
    try {
      const { failing = [], ...saved } = JSON.parse(readFileSync(file, 'utf8')) as Saved;
      this.savedFailures = failing;
      for (const name of saved.down) this.failingSinceMs.set(name, Number.NEGATIVE_INFINITY);
      [this.outage, this.isSender] = [saved, saved.down.length > 0 || saved.alert !== undefined];
    } catch {
      // No alert is open, or a crash has cut the file short.
    }
  }

  /**
   * Records a round of probes that began at `startedMs`. Only one that has failed throughout counts as downtime.
   * The times count from the epoch, so that they stay valid across a restart.
   */
  async record(peers: readonly ProbedNode[], startedMs: number, nowMs: number): Promise<void> {
    const current = this.outageOf(peers, startedMs, nowMs);
    // If the sender is removed, another node takes over.
    const view = JSON.stringify([current, peers.map(({ number }) => number)]);
    if (view !== this.seen.view) this.seen = { view, sinceMs: nowMs, isHandled: false };
    const isPartial = current.down.length > 0 && current.down.length < this.outage.down.length;
    const waitMs = settleMs[isPartial ? 'partialRecovery' : 'usual'];
    if (!this.seen.isHandled && nowMs - this.seen.sinceMs >= waitMs) {
      this.seen.isHandled = true;
      const isFirst = peers.every(({ number, isThere }) => !isThere || number > this.own);
      this.adopt(current, isFirst);
    }
    if (this.isReporting) return;
    this.isReporting = true;
    await this.send().finally(() => {
      this.isReporting = false;
    });
  }

  private outageOf(peers: readonly ProbedNode[], startedMs: number, nowMs: number): NodeOutage {
    const recent = this.savedFailures.filter(([, ms]) => nowMs - ms < savedFailureMaxMs);
    const before = new Map([...recent, ...this.failingSinceMs]);
    const wasFailing = [...this.failingSinceMs.keys()].join();
    const hadSaved = this.savedFailures.length > 0;
    this.savedFailures = [];
    this.failingSinceMs.clear();
    for (const { name, isThere } of peers)
      if (!isThere) this.failingSinceMs.set(name, Math.min(before.get(name) ?? nowMs, nowMs));
    if (hadSaved || wasFailing !== [...this.failingSinceMs.keys()].join()) this.save();
    const lost = peers.filter(
      ({ name }) => startedMs - (this.failingSinceMs.get(name) ?? nowMs) >= downAfterMs,
    );
    const hasQuorum = 2 * lost.length <= peers.length;
    const missed = lost.filter(({ isLeaving }) => !isLeaving || !hasQuorum);
    return { down: missed.map(({ name }) => name), hasQuorum };
  }

  private adopt(current: NodeOutage, isFirst: boolean): void {
    const { down, hasQuorum } = this.outage;
    if (this.isSender && current.down.join() === down.join() && current.hasQuorum === hasQuorum)
      return;
    this.isSender ||= isFirst && current.down.length > 0;
    this.outage = current;
    if (!this.isSender) return;
    this.outage = { ...current, alert: { id: `msg_${crypto.randomUUID()}`, atMs: dateMs() } };
    this.save();
  }

  private async send(): Promise<void> {
    const sent = this.outage;
    // An unchanged outage is reported again, because workerd may have restarted.
    const isNews = sent.alert || sent.down.length > 0 || this.reported.down.length > 0;
    if (!isNews || !(await this.report(sent))) return;
    this.reported = sent;
    if (!sent.alert || sent !== this.outage) return;
    this.outage = { down: sent.down, hasQuorum: sent.hasQuorum };
    this.isSender = sent.down.length > 0;
    this.save();
  }

  private save(): void {
    const failing = [...this.failingSinceMs].filter(([, ms]) => Number.isFinite(ms));
    const saved: Saved = { ...(this.isSender ? this.outage : noOutage), failing };
    try {
      if (this.isSender || failing.length > 0)
        writeFileSync(this.file, JSON.stringify(saved), { flush: true });
      else rmSync(this.file, { force: true });
    } catch (error) {
      // A full disk must not hold back the alert.
      console.error(`Cannot save the state of alerts: ${(error as Error).message}`);
    }
  }
}
