/** A simulated deployment with the real client, whose storage, links and starts can become slow. */

import { type ConnectOptions, connect } from '../../client/index.ts';
import { restartSteadyClock } from '../../src/common/runtime/clock.ts';
import { beginIsolate } from '../support/isolate.ts';
import type { Cluster, ClusterOptions } from './cluster.ts';
import { Fleet } from './fleet.ts';
import type { SlowKind } from './slowdowns.ts';

interface Outcome {
  readonly sentAt: number;
  readonly ms: number;
  readonly error: string | null;
}

export class SlowFleet extends Fleet {
  /** Commits overlap, so a plain Durable Object would serve each write in this time. */
  commitMs: (slot: number, tenant: string) => number = () => 5;
  roundTripMs = 20;
  routerTripMs = 2;
  startMs = 0;

  static async create(seed: number, spec: object | null = {}, vars = {}): Promise<SlowFleet> {
    const fleet = new SlowFleet(seed, vars);
    performance.now = () => fleet.world.now;
    restartSteadyClock();
    beginIsolate();
    if (spec === null) return fleet;
    await fleet.world.settle(fleet.request('PUT', '/admin/tenants/acme', { size: 3, ...spec }));
    await fleet.load(3);
    return fleet;
  }

  protected override optionsOf(): ClusterOptions {
    return { latencyMs: (from) => this.vary(from > 0 ? this.roundTripMs : this.routerTripMs) / 2 };
  }

  private vary(ms: number): number {
    return Math.round(ms * (0.8 + 0.4 * this.world.random()));
  }

  override group(tenant: string): Cluster {
    if (this.groups.has(tenant)) return super.group(tenant);
    const group = super.group(tenant);
    group.decodesMessages = false;
    group.hasRegions = true;
    group.slowMs = (kind, slot = 0) => {
      if (kind === 'roundTrip') return 0;
      return this.vary(kind === 'commit' ? this.commitMs(slot, tenant) : this.startMs);
    };
    return group;
  }

  get acme(): Cluster {
    return this.group('acme');
  }

  /** Slows down some members of `acme`. Returns a function that ends the slowdown. */
  slowDown(kind: SlowKind, ms: number, affects: (slot: number) => boolean): () => void {
    const { acme } = this;
    const usual = acme.slowMs;
    acme.slowMs = (its, ...slots) =>
      its === kind && slots.some(affects) ? ms : usual(its, ...slots);
    return () => {
      acme.slowMs = usual;
    };
  }

  get term(): number {
    return Math.max(...this.acme.running.map(({ member }) => member.status().term));
  }

  client(options: ConnectOptions = {}) {
    const fetch = (url: string, init: object = {}) => this.stream(new Request(url, init));
    return connect({ fetch }, { token: 'secret', tenant: 'acme', ...options });
  }

  async timed(work: () => Promise<unknown>): Promise<Outcome> {
    const sentAt = this.world.now;
    const error = await work().then(
      () => null,
      ({ code, outcome }) => `${code}${outcome === 'unknown' ? '?' : ''}`,
    );
    return { sentAt, ms: this.world.now - sentAt, error };
  }

  /** Sends at a fixed rate, and waits for all outcomes. By default, each put has its own client, as in a Worker. */
  async load(
    seconds: number,
    perSecond = 4,
    work: () => Promise<unknown> = () => this.client().put('key', 'value'),
  ) {
    const { term } = this;
    const calls: Promise<Outcome>[] = [];
    for (let left = seconds * perSecond; left > 0; left -= 1) {
      calls.push(this.timed(work));
      await this.world.pass(1_000 / perSecond);
    }
    const all = await this.world.settle(Promise.all(calls));
    const times = all.flatMap(({ error, ms }) => (error ? [] : [ms])).sort((a, b) => a - b);
    const medianMs = times[times.length >> 1] ?? Infinity;
    return { all, served: times.length / all.length, medianMs, terms: this.term - term };
  }

  /** Takes a lock and keeps renewing it. The signal is aborted if the lock is lost. */
  holdLock(ttl: `${number}s`, client = this.client()): Promise<AbortSignal> {
    const { promise, resolve } = Promise.withResolvers<AbortSignal>();
    void client.withLock(`locks/${ttl}`, ({ signal }) => new Promise(() => resolve(signal)), {
      ttl,
    });
    return this.world.settle(promise);
  }

  /** Cuts off the leader, and returns the time until a write that was sent afterwards succeeds. */
  async failoverMs(how: 'drop' | 'refuse'): Promise<number> {
    const [leader, since] = [this.acme.leader(), this.world.now];
    this.acme[how] = ({ from, to }) => from === leader || to === leader;
    const { all } = await this.load(6);
    return Math.min(...all.flatMap(({ error, sentAt, ms }) => (error ? [] : sentAt + ms - since)));
  }
}
