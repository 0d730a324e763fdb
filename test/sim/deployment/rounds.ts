/**
 * With `--rounds`, tenants write while rounds of backups run every minute, hour or day. Each acknowledged write must be in
 * the next round's backup, an erasure must leave no backup, and a closed day's usage must be complete.
 */
import type { Isolate } from '../../../bench/app/cloud.ts';
import { backupsIn } from '../../../src/backup/saved.ts';
import { dayMs } from '../../../src/common/util/parse-time.ts';
import { Random } from '../../support/random.ts';
import { restoreClock } from '../../support/real-clock.ts';
import { Bucket, hour, minute } from '../disaster.ts';
import { firstLongSeed, Violation } from './run.ts';
import { MixedCloud } from './versions.ts';

const intervals = { '1m': minute, '1h': hour, '1d': dayMs };
type Every = keyof typeof intervals;
const schedules = Object.keys(intervals) as Every[];

/** Enough for another member to take over a round that has crashed, and to finish it. */
const roundMs = 4 * minute;
/** The choices that 0.13.0 had. Today's members ignore them. */
const reportVars = [
  {},
  { USAGE_REPORTS: 'daily' },
  { USAGE_REPORTS: 'daily', QUORATE_HOURLY_REPORTS: 'false' },
];

interface Write {
  readonly name: string;
  readonly revision: number;
  /** A backup must have the write by then. */
  dueMs: number;
}

const isRegistry = (object: string) => object.startsWith('_system/');

class Rounds {
  readonly events = new Set<string>();
  readonly cloud: MixedCloud;
  private readonly bucket = new Bucket();
  private readonly random: Random;
  private readonly trace: (line: string) => void;
  private readonly router: Isolate;
  private readonly oldVars: Readonly<Record<string, string | undefined>>;
  private readonly names = ['three', 'other', 'one', 'implicit'];
  private readonly writes = new Set<Write>();
  private readonly erased: string[] = [];
  private every: Every;
  private hasReleased = false;
  /** The first round of a new schedule can begin a whole interval after the change. */
  private firstRoundMs = 0;

  constructor(seed: number, trace: (line: string) => void) {
    this.random = new Random(seed);
    this.trace = trace;
    this.every = schedules[seed % schedules.length] as Every;
    this.oldVars = this.random.pick(reportVars);
    this.bucket.pageSize = this.random.pick([7, 1_000]);
    this.cloud = new MixedCloud(this.bucket, {
      QUORATE_API_TOKEN: 'secret',
      QUORATE_OPEN_TENANTS: 'true',
      BACKUP_EVERY: this.every,
      BACKUP_KEEP: '2 daily',
    });
    this.cloud.world.now = Date.parse('2027-01-01') + this.random.integer(0, dayMs);
    this.router = this.cloud.newIsolate('weur');
  }

  private get now(): number {
    return this.cloud.world.now;
  }

  log(line: string): void {
    this.trace(`${new Date(this.now).toISOString()} ${line}`);
  }

  async run(seed: number): Promise<void> {
    this.deploy(seed % 2 === 0 ? () => true : () => false, seed % 2 === 0);
    for (const [name, size] of Object.entries({ three: 3, other: 3, one: 1 }))
      await this.send('PUT', `/admin/tenants/${name}`, { size });
    await this.writeAll();
    const steps = Object.entries(this.steps);
    for (let count = 0; count < (seed < firstLongSeed ? steps.length : 20); count += 1) {
      const next = steps[(seed + count) % steps.length] as (typeof steps)[number];
      const [title, step] = seed < firstLongSeed ? next : this.random.pick(steps);
      this.log(`== ${title}`);
      this.events.add(title).add(`rounds every ${this.every}`);
      await step();
      await this.write(this.anyName());
      if (this.random.next() < 0.6) await this.pause();
    }
    await this.untilSaved();
    await this.checkUsage();
    const [left] = this.erased.flatMap((name) => this.bucket.names(`${name}/`));
    if (left) throw new Violation(`an erasure has left ${left}`);
  }

  private readonly steps: Record<string, () => Promise<unknown>> = {
    // A backup counts as current only if it is two hours newer than the last report.
    'all backups become current': async () => {
      // At a round a minute, that takes most of a seed's CPU time.
      if (this.every !== '1m' || this.random.next() < 0.3)
        await this.sleep(2 * hour + 2 * intervals[this.every]);
    },
    'change of BACKUP_EVERY': async () => {
      await this.writeAll();
      await this.sleep(this.random.pick([0, minute]));
      this.every = this.random.pick(schedules.filter((other) => other !== this.every));
      this.firstRoundMs = this.now + intervals[this.every];
      for (const write of this.writes) write.dueMs = Math.max(write.dueMs, this.nextDueMs());
      this.deploy();
      // With daily reports, 0.13.0 documents that the operator has to wake the registry.
      if (this.hasReleased && this.oldVars.USAGE_REPORTS) await this.send('GET', '/admin/tenants');
    },
    'write during its backup': async () => {
      const name = this.anyName();
      await this.untilBackupOf(name);
      await this.sleep(this.random.integer(0, 2_000));
      await this.write(name);
    },
    'change of versions': async () => {
      const share = this.random.pick([0, 0.5, 0.5, 1]);
      const versions = new Map<string, boolean>();
      const isReleased = (object: string) =>
        versions.getOrInsertComputed(object, () => this.random.next() < share);
      if (share === 0.5) this.events.add('mixed versions');
      this.deploy(isReleased, share > 0);
    },
    'leader is lost with its report': async () => {
      const name = this.random.pick(['three', 'implicit']);
      await this.write(name);
      await this.untilSaved();
      const { leader } = await this.send('GET', `/t/${name}/v1/status`);
      const object = `${name}/${leader}`;
      this.cloud.isBlocked = (from, to) => from === object && isRegistry(to);
      // A follower's reminder takes a while.
      await this.write(name, minute);
      await this.sleep(1_000);
      this.cloud.isBlocked = (...ends) => ends.includes(object);
      this.cloud.restart((other) => other === object);
      await this.untilSaved();
      this.cloud.isBlocked = () => false;
    },
    'registry restarts during a round': async () => {
      await this.writeAll();
      await this.untilBackupOf(this.anyName());
      await this.sleep(this.random.integer(0, 2_000));
      this.cloud.restart(isRegistry);
      await this.sleep(roundMs);
    },
    'erasure during a round': async () => {
      const name = `erased-${this.erased.length}`;
      const { id } = await this.send('PUT', `/admin/tenants/${name}`, {});
      await this.untilBackupOf(name);
      for (const write of this.writes) if (write.name === name) this.writes.delete(write);
      await this.sleep(this.random.pick([0, 200, 2_000]));
      await this.send('POST', '/admin/erasures', { id });
      this.erased.push(name);
      await this.sleep(roundMs);
    },
  };

  private deploy(isReleased?: (object: string) => boolean, hasReleased = this.hasReleased): void {
    const vars = { ...this.oldVars, BACKUP_EVERY: this.every } as Record<string, string>;
    this.log(
      `deploy ${JSON.stringify(vars)}, ${hasReleased ? 'with' : 'without'} released members`,
    );
    this.hasReleased = hasReleased;
    this.cloud.deploy(vars, isReleased);
  }

  private anyName(): string {
    return this.random.pick(this.names);
  }

  private pause(): Promise<void> {
    const shares = this.every === '1d' ? [0.01, 0.2, 1] : [0.3, 1, 3];
    return this.sleep(this.random.next() * this.random.pick(shares) * intervals[this.every]);
  }

  /** The end of the first round that begins after the report of a write has had time to arrive. */
  private nextDueMs(reportMs = 5_000): number {
    const everyMs = intervals[this.every];
    const startMs = Math.ceil((this.now + reportMs) / everyMs) * everyMs;
    return Math.max(startMs, this.firstRoundMs) + roundMs;
  }

  private async write(name: string, reportMs?: number): Promise<void> {
    const { revision } = await this.send('PUT', `/t/${name}/v1/kv/a`, 1);
    this.writes.add({ name, revision, dueMs: this.nextDueMs(reportMs) });
  }

  private async writeAll(): Promise<void> {
    for (const name of this.names) await this.write(name);
  }

  /** Returns when a round begins to write the tenant's next backup. */
  private async untilBackupOf(name: string): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.bucket.before = (operation, key) => {
      if (operation === 'put' && key.startsWith(`${name}/`)) resolve();
    };
    await this.write(name);
    const timer = this.cloud.world.schedule(this.nextDueMs() - this.now, resolve);
    await this.cloud.world.settle(promise);
    timer.cancelled = true;
  }

  private untilSaved(): Promise<void> {
    return this.sleep(
      Math.max(this.now, ...this.writes.values().map(({ dueMs }) => dueMs)) - this.now,
    );
  }

  /** Checks each write when it is due. */
  private async sleep(ms: number): Promise<void> {
    const untilMs = this.now + ms;
    const due = [...this.writes].filter(({ dueMs }) => dueMs <= untilMs);
    for (const write of due.sort((a, b) => a.dueMs - b.dueMs)) {
      await this.cloud.world.pass(Math.max(0, write.dueMs - this.now));
      const files = this.bucket.names(`${write.name}/`).map((name) => ({ name, bytes: 0 }));
      const [newest] = backupsIn(files);
      if ((newest?.revision ?? 0) < write.revision)
        throw new Violation(
          `revision ${write.revision} of ${write.name} has missed its round: at ${new Date(this.now).toISOString()}, the newest backup is ${newest?.name}`,
        );
      this.writes.delete(write);
    }
    await this.cloud.world.pass(Math.max(0, untilMs - this.now));
  }

  /** After 06:00, the members have nothing to add to the previous days. */
  private async checkUsage(): Promise<void> {
    this.every = '1d';
    this.deploy(() => false, false);
    await this.writeAll();
    const path = `/admin/usage?from=2027-01-01&to=${new Date(this.now).toISOString().slice(0, 10)}`;
    await this.sleep(dayMs - (this.now % dayMs) + 6 * hour);
    const requestsAt = async (query: string) => {
      const { items } = await this.send('GET', query);
      return items.map(({ id, day, requests }: never) => `${id} ${day} ${requests}`) as string[];
    };
    const reported = await requestsAt(path);
    const late = (await requestsAt(`${path}&fresh=true`)).find((item) => !reported.includes(item));
    if (late) throw new Violation(`an export of closed days has missed usage: ${late}`);
    if (reported.length > 0) this.events.add('usage');
  }

  private async send(method: string, path: string, body?: unknown) {
    const headers = { authorization: 'Bearer secret', accept: 'application/json' };
    for (let attempts = 1; ; attempts += 1) {
      const init = { method, headers, body: JSON.stringify(body) ?? null };
      const response = await this.cloud.world.settle(this.router(path, init));
      const text = await response.text();
      this.log(`${method} ${path} -> ${response.status} ${text.slice(0, 200)}`);
      if (response.ok) return JSON.parse(text);
      if (attempts === 4)
        throw new Violation(`a request keeps failing: ${method} ${path}: ${text}`);
      await this.sleep(10_000);
    }
  }
}

/** Returns the kinds of event that occurred. */
export async function simulateRounds(seed: number, trace: (line: string) => void) {
  const rounds = new Rounds(seed, trace);
  const { log, info, warn, error } = console;
  const toTrace = (...parts: unknown[]) => rounds.log(`log: ${parts.join(' ')}`);
  Object.assign(console, { log: toTrace, info: toTrace, warn: toTrace, error: toTrace });
  try {
    await rounds.run(seed);
    return rounds.events;
  } finally {
    Object.assign(console, { log, info, warn, error });
    rounds.cloud.close();
    restoreClock();
  }
}
