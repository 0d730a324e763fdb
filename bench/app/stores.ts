/** A deployment of real stores on three continents, which can be lost and recovered. Its registry and bucket are in Europe. */

import type { Region } from '../../cli/commands/drill/assumed.ts';
import type { Admin } from '../../src/common/protocol/responses/admin.ts';
import { Bucket } from '../../test/sim/disaster.ts';
import { seedRandomValues } from '../../test/sim/virtual-crypto.ts';
import { ConnectionPool } from '../../test/support/platform-limits.ts';
import type { Bundle } from './bundle.ts';
import { type CallInit, Cloud, type Origin, origins } from './cloud.ts';
import type { EmulatedObject } from './object.ts';
import { send } from './send.ts';

/** Whether a registry member's calls to objects count among six connections, and who has those. */
export const countings = ['uncounted', 'per-object', 'per-request', 'except-own'] as const;
export type Counting = (typeof countings)[number];

interface Bindings {
  readonly RAFT_NODE: { get(name: string, options?: object): { fetch: typeof fetch } };
  readonly BACKUPS: Record<string, (...values: unknown[]) => Promise<unknown>>;
}

const defaults = {
  QUORATE_API_TOKEN: 'secret',
  BACKUP_EVERY: '1d',
  BACKUP_KEEP: '7 daily, 4 weekly',
  BACKUP_SECRET: 'hush',
};
const isRegistry = (object: EmulatedObject | null) => object?.name.startsWith('_system');

export class Stores extends Cloud {
  readonly bucket: Bucket;
  /** The registry's calls to these objects get no response. */
  hangs: (name: string) => boolean = () => false;
  private readonly bundle: Bundle;
  private readonly counting: Counting;
  private readonly vars: object;
  private readonly modules = new Map<unknown, ReturnType<Bundle>>();

  constructor(bundle: Bundle, counting: Counting, vars = {}, bucket = new Bucket()) {
    super({ bundle, classes: { RAFT_NODE: 'RaftNode' }, vars: { ...defaults, ...vars }, bucket });
    [this.bundle, this.counting, this.vars, this.bucket] = [bundle, counting, vars, bucket];
    bucket.pageSize = 1_000;
    this.world.now = Date.parse('2027-01-01T06:00Z');
  }

  send<Result>(method: string, path: string, body?: unknown, from: Origin = 'weur') {
    return send<Result>(this.newIsolate(from), method, path, body);
  }

  must<Result>(...request: Parameters<Stores['send']>): Promise<Result> {
    return this.world.settle(this.send<Result>(...request));
  }

  async signUp(name: string, from: Origin, settings = {}): Promise<void> {
    await this.send('PUT', `/admin/tenants/${name}`, settings, from);
    await this.send('PUT', `/t/${name}/v1/kv/owner`, name, from);
  }

  regionOf(id: string, slot: number): Region | undefined {
    return this.objects.get(`RAFT_NODE ${id}/${slot}`)?.region;
  }

  async populate(count: number): Promise<void> {
    await this.must('GET', '/admin/backups/status');
    await this.world.pass(60_000);
    await this.forEachStore(count, (name, from) => this.signUp(name, from));
    await this.world.pass(60_000);
  }

  /** Throws unless each store has its data and `size` members. Returns how many have left their continent. */
  async verify(count: number, size = 3): Promise<number> {
    let moved = 0;
    await this.forEachStore(count, async (name, from) => {
      const owner = await this.send('GET', `/t/${name}/v1/kv/owner`, undefined, from);
      const { members } = await this.send<{ members?: number[] }>('GET', `/admin/tenants/${name}`);
      if (owner !== name || members?.length !== size)
        throw new Error(`${name} has the owner ${owner} and the members ${members}`);
      if (this.regionOf(name, 1) !== from) moved += 1;
    });
    return moved;
  }

  /** Returns the duration of the next scheduled round in seconds. A requested round would also write marks. */
  async backUp(): Promise<number> {
    const nextRoundMs = async () => {
      for (; ; await this.world.pass(500)) {
        const { schedule } = await this.must<Admin['backupStatus']>('GET', '/admin/backups/status');
        if (schedule?.next_round_at) return Date.parse(schedule.next_round_at);
      }
    };
    const startMs = await nextRoundMs();
    await this.world.pass(startMs + 500 - this.world.now);
    await nextRoundMs();
    return (this.world.now - startMs) / 1_000;
  }

  /** The empty deployment that follows the loss of this one. */
  lose(vars = this.vars, bundle = this.bundle): Stores {
    this.close();
    this.objects.clear();
    const next = new Stores(bundle, this.counting, vars, this.bucket);
    next.delays = this.delays;
    next.world.now = this.world.now + 600_000;
    seedRandomValues(Math.floor(next.world.now / 1_000));
    return next;
  }

  /** Returns the recovery's duration in seconds. Throws if it is incomplete. */
  async recover(options = {}): Promise<number> {
    let report = await this.must<Admin['restoreAll']>('POST', '/admin/restore', options);
    while (report.state !== 'done') {
      await this.world.pass(10_000);
      report = await this.must('GET', '/admin/restore');
    }
    if (report.incomplete) throw new Error(`incomplete: ${JSON.stringify(report).slice(0, 1_000)}`);
    return (Date.parse(report.finished_at ?? '') - Date.parse(report.started_at ?? '')) / 1_000;
  }

  /** Loading the code for each store would take too long. Shared timers belong to no object, so each instance is kept. */
  protected override load(bundle: Bundle, owner: EmulatedObject | null) {
    if (isRegistry(owner)) return super.load(bundle, owner);
    if (owner) owner.keepsInstance = true;
    const loaded = this.modules.get(!owner) ?? super.load(bundle, null);
    this.modules.set(!owner, loaded);
    return loaded;
  }

  protected override envOf(region: Region, caller: EmulatedObject | null): object {
    const env = super.envOf(region, caller) as Bindings;
    if (!caller || !isRegistry(caller)) return env;
    const { counting } = this;
    let pool = new ConnectionPool();
    if (counting === 'per-request')
      caller.onEvent = () => {
        pool = new ConnectionPool();
      };
    const get = (name: string, options?: object) => ({
      fetch: (url: string, init?: RequestInit) => {
        const sent: CallInit = { ...init, chain: this.chainOf(caller) };
        const call = () =>
          this.hangs(name)
            ? new Promise<Response>((_, reject) => init?.signal?.addEventListener('abort', reject))
            : env.RAFT_NODE.get(name, options).fetch(url, sent);
        const isFree =
          counting === 'uncounted' || (counting === 'except-own' && name === caller.name);
        return isFree ? call() : pool.run(call, init?.signal);
      },
    });
    const methods = Object.entries(env.BACKUPS).map(([name, method]) => [
      name,
      (...values: unknown[]) => pool.run(() => method(...values)),
    ]);
    return { ...env, RAFT_NODE: { ...env.RAFT_NODE, get }, BACKUPS: Object.fromEntries(methods) };
  }

  private async forEachStore(count: number, work: (name: string, from: Origin) => Promise<void>) {
    const indexes = Array(count).keys();
    const worker = async () => {
      for (const index of indexes) await work(`c${index}`, origins[index % 3] as Origin);
    };
    await this.world.settle(Promise.all(Array.from({ length: 20 }, worker)));
  }
}
