/**
 * A client that watches all keys in a quarter of the seeds, using the router's own session
 * (src/group/watch). Whatever happens to the members that serve it, it must receive every change
 * once and in order.
 */
import { Event_EventType as EventType } from '../../../src/common/gen/mvcc_pb.js';
import { WatchSession } from '../../../src/group/watch/session.ts';
import type { WatchMessage } from '../../../src/watch/message.ts';
import type { KeyChange } from '../../support/changes.ts';
import { Random } from '../../support/random.ts';
import { Client } from './clients.ts';
import { oddsOf } from './odds.ts';
import type { LogChecker } from './replay.ts';
import type { Simulation } from './simulation.ts';

const number = 81;
const all = new Uint8Array(1);
const decoder = new TextDecoder();
/** The revision of a group's first change. */
const firstRevision = 2;
/**
 * A member that is catching up after the faults reads a page at a time. One that lags while nobody
 * writes waits for the repair alarm, whose interval may have doubled by now.
 */
const deliveredWithinMs = 300_000;

export class Watcher implements LogChecker {
  private readonly simulation: Simulation;
  private readonly client: Client;
  private readonly beginsAt: number | null;
  private session: WatchSession | null = null;
  private isOver = false;
  private next = firstRevision;
  private readonly received: Pick<KeyChange, 'revision' | 'key' | 'value'>[] = [];
  /** Revisions that were compacted before the watch received them. */
  private readonly missed: { readonly from: number; readonly to: number }[] = [];

  constructor(simulation: Simulation) {
    this.simulation = simulation;
    this.client = new Client(simulation, number);
    const { seed, chaosMs } = simulation.plan.shape;
    const random = new Random(seed * 31);
    this.beginsAt = random.next() < oddsOf(seed).watcher ? (random.next() * chaosMs) / 2 : null;
  }

  begin(): void {
    if (this.beginsAt !== null)
      this.simulation.world.schedule(this.beginsAt, () => void this.watch());
  }

  private async watch(): Promise<void> {
    while (!this.isOver) {
      const session = new WatchSession(this.client.router());
      this.session = session;
      session.watch(0, { key: all, rangeEnd: all, from: BigInt(this.next) });
      for await (const message of session) if (!this.onMessage(message)) break;
      session.close();
    }
  }

  /** Returns false if the watch has to restart. */
  private onMessage(message: WatchMessage): boolean {
    switch (message.type) {
      case 'events':
        for (const { type, kv } of message.events) {
          if (!kv) continue;
          const value = type === EventType.DELETE ? null : decoder.decode(kv.value);
          this.received.push({
            revision: Number(kv.modRevision),
            key: decoder.decode(kv.key),
            value,
          });
        }
        this.simulation.count('watch: events', message.events.length);
        this.next = (this.received.at(-1)?.revision ?? 0) + 1;
        return true;
      case 'compacted':
        // A real client would list all keys at that revision.
        this.missed.push({ from: this.next, to: Number(message.compactRevision) });
        this.next = Math.max(this.next, Number(message.compactRevision) + 1);
        this.simulation.count('watch: compacted');
        return false;
      case 'created':
      case 'progress':
        return true;
      default:
        this.simulation.fail(`a watch is told ${message.type}`);
        return false;
    }
  }

  /**
   * Closes the watch once it has received everything up to `revision` from a healthy quorum.
   * Returns false if it found a violation.
   */
  finish(revision: number, slots: readonly number[]): boolean {
    const { groups } = this.simulation;
    if (this.needsLog && !groups.isRecovered) {
      // The group may have moved since the watch began, and its known members may be gone, as for a
      // cold router.
      this.client.cacheSlots(slots);
      this.simulation.pass(deliveredWithinMs, () => this.next > revision);
      if (this.next <= revision)
        this.simulation.fail(`liveness: a watch is told ${this.next - 1} of ${revision} revisions`);
    }
    this.isOver = true;
    this.session?.close();
    return this.simulation.violation === null;
  }

  get needsLog(): boolean {
    return this.beginsAt !== null;
  }

  checkLog(changes: readonly KeyChange[]): void {
    const isMissed = (at: number) => this.missed.some(({ from, to }) => from <= at && at <= to);
    const due = changes.filter(({ revision: at }) => at < this.next && !isMissed(at));
    for (let at = 0; at < Math.max(due.length, this.received.length); at += 1) {
      const [actual, expected] = [this.received[at], due[at]].map(
        (change) => change && `${change.revision}: ${change.key}=${change.value}`,
      );
      if (actual === expected) continue;
      this.simulation.fail(`a watch is told "${actual}" where "${expected}" has happened`);
      return;
    }
  }
}
