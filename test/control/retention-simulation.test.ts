// @module-tag nightly
/**
 * Mixes writes, scheduled and requested backups, deletions and restores under several retention rules. The model knows
 * only the operator's actions and when each backup appeared. It reads no marks, and shares no code with retention.
 */
import { expect, test } from 'vitest';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { Random } from '../support/random.ts';
import { seedsFor } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';
import { captureLog, create, put, read } from './recovery.ts';

captureLog();

const day = 24 * hour;
const week = 7 * day;
const rules = [{ daily: 1 }, { hourly: 2 }, { daily: 3, weekly: 2 }, { hourly: 1, monthly: 2 }];
const periodOf: Record<string, (date: Date) => unknown> = {
  hourly: (date) => date.toISOString().slice(0, 13),
  daily: (date) => date.toISOString().slice(0, 10),
  weekly: (date) => new Date(+date - ((date.getUTCDay() + 6) % 7) * day).toISOString().slice(0, 10),
  monthly: (date) => date.toISOString().slice(0, 7),
};

/** One ID of a name, with the backups in its folder, oldest first. */
interface Tenant {
  readonly name: string;
  readonly id: string;
  readonly backups: Saved[];
  value: string;
  isDeleted: boolean;
}

interface Saved {
  readonly file: string;
  readonly value: string;
  readonly date: Date;
  readonly isFinal: boolean;
  neededUntilMs: number;
}

class Scenario {
  private readonly random: Random;
  private readonly rule: object;
  private readonly site: Deployment;
  private readonly tenants: Tenant[] = [];
  private readonly steps: string[] = [];

  constructor(seed: number) {
    this.random = new Random(seed);
    this.rule = rules[seed % rules.length] as object;
    const BACKUP_KEEP = Object.entries(this.rule)
      .map(([period, count]) => `${count} ${period}`)
      .join();
    const BACKUP_EVERY = this.random.pick(['6h', '1d']);
    const vars = { BACKUP_EVERY, BACKUP_KEEP, KEEP_DELETED_DAYS: '365' };
    this.site = new Deployment(new Bucket(), vars, undefined, seed);
    this.site.bucket.before = (operation, file) => {
      const tenant = this.tenants.find((each) => file.startsWith(`${folderOf(each)}/`));
      if (!tenant || operation !== 'put' || !file.endsWith('.snapshot')) return;
      const { value, isDeleted: isFinal } = tenant;
      tenant.backups.push({ file, value, date: new Date(Date.now()), isFinal, neededUntilMs: 0 });
    };
  }

  async run(): Promise<void> {
    const { random, site } = this;
    for (const name of ['acme', 'shop']) await create(site, name).then(() => this.add(name, name));
    await site.backUp();
    // Every action begins between two rounds, so that the model knows what each backup contains.
    await site.world.pass(10 * minute);
    const actions = ['write', 'write', 'wait', 'wait', 'request', 'delete', 'restore'] as const;
    for (let step = 0; step < 30; step += 1) {
      const action = random.pick(actions);
      this.steps.push(`${action} at ${new Date(Date.now()).toISOString()}`);
      await this[action]();
      await site.world.pass(minute);
      this.checkNeeded();
    }
    await site.world.pass(week + 3 * day);
    this.checkNeeded();
    // Retention still works: once the week is over, a living tenant has only what the rule keeps.
    for (const tenant of this.living())
      expect(this.existing(tenant), this.steps.join('\n')).toEqual(this.keptByRule(tenant));
  }

  private async add(name: string, value: string): Promise<void> {
    for (const tenant of this.tenants) tenant.isDeleted ||= tenant.name === name;
    const { id } = await this.site.must('GET', `/admin/tenants/${name}`);
    this.tenants.push({ name, id, backups: [], value, isDeleted: false });
  }

  private living = () => this.tenants.filter(({ isDeleted }) => !isDeleted);
  private existing = ({ backups }: Tenant) =>
    backups.filter(({ file }) => this.site.bucket.objects.has(file));

  private async write(): Promise<void> {
    for (const tenant of this.living().filter(() => this.random.next() < 0.7)) {
      tenant.value = `value ${this.steps.length}`;
      await put(this.site, tenant.name, tenant.value);
    }
  }

  private wait(): Promise<void> {
    return this.site.world.pass(this.random.pick([1, 6, 24, 72]) * hour - minute);
  }

  /** The operator needs the newest backup so far, and one with the present data. */
  private async request(): Promise<void> {
    const needNewest = ({ backups }: Tenant, fromMs: number) =>
      Object.assign(backups.at(-1) ?? {}, { neededUntilMs: fromMs + week }) as Saved;
    const requestMs = Date.now();
    for (const tenant of this.living()) needNewest(tenant, requestMs);
    await this.site.must('POST', '/admin/backups');
    await this.site.world.pass(20_000);
    for (const tenant of this.living())
      expect(needNewest(tenant, requestMs).value).toBe(tenant.value);
  }

  /** Deletes a tenant, or undoes the deletion of one whose name is free. */
  private async delete(): Promise<void> {
    const name = this.random.pick(this.tenants).name;
    const tenant = this.tenants.findLast((each) => each.name === name) as Tenant;
    const path = `/admin/tenants/${name}`;
    if (tenant.isDeleted) await this.site.must('POST', `${path}/undelete`, { id: tenant.id });
    else await this.site.must('DELETE', path);
    tenant.isDeleted = !tenant.isDeleted;
  }

  /** Restores any backup, in place or as a copy. */
  private async restore(): Promise<void> {
    const source = this.random.pick(this.tenants.filter(({ backups }) => backups.length > 0));
    const saved = this.random.pick(this.existing(source));
    const name = this.random.next() < 0.6 ? source.name : 'copy';
    const body = { backup: saved.file, replace: true, other_origin: true };
    saved.neededUntilMs = Date.now() + week;
    await this.site.must('POST', `/admin/tenants/${name}/restore`, body);
    await this.add(name, saved.value);
    // The first request may only teach the router that the name has a new owner.
    await read(this.site, name);
    expect(await read(this.site, name)).toBe(saved.value);
  }

  /** The last backup of each period, both with and without the backups that followed a deletion. */
  private keptByRule({ backups }: Tenant) {
    const from = [backups, backups.filter((b) => !b.isFinal)];
    const kept = from.flatMap((some) =>
      Object.entries(this.rule).flatMap(([period, count]) => {
        const last = new Map(some.map((saved) => [periodOf[period]?.(saved.date), saved]));
        return [...last.values()].slice(-count);
      }),
    );
    return backups.filter((saved) => kept.includes(saved));
  }

  private checkNeeded(): void {
    const lost = this.tenants.flatMap((tenant) =>
      [...this.keptByRule(tenant), ...tenant.backups.filter((b) => b.neededUntilMs > Date.now())]
        .map(({ file }) => file)
        .filter((file) => !this.site.bucket.objects.has(file)),
    );
    expect(lost, this.steps.join('\n')).toEqual([]);
  }
}

const folderOf = ({ name, id }: Tenant) => (id === name ? name : `${name}.${id}`);

test.each(seedsFor(scaled(20)))(
  'retention deletes no backup that someone needs (seed %i)',
  (seed) => new Scenario(seed).run(),
);
