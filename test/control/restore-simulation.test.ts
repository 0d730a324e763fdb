// @module-tag long
/**
 * Restores random deployments while the bucket and the members fail, files are missing or damaged, and clients
 * write too early. Each tenant either has the newest backup that a surviving file records, or is named in a
 * report that does not claim success. RESTORE_SEEDS=500 runs more seeds, and RESTORE_SEED=7 repeats one.
 */
import { expect, test } from 'vitest';
import { ownerOf } from '../../src/backup/saved.ts';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { refuseAfter } from '../sim/storage-refusals.ts';
import { Random } from '../support/random.ts';
import { seedsFor } from '../support/seed.ts';
import { numberFromEnvironment, scaled } from '../support/settings.ts';
import { captureLog, read } from './recovery.ts';

captureLog();

const names = ['default', 'acme', 'shop', 'zoo'];

interface Tenant {
  readonly name: string;
  readonly id: string;
  value: string;
  isDeleted: boolean;
}

/** A tenant's backup, or a backup of the registry with the tenants that it lists. */
type Saved = { readonly file: string } & (
  | { readonly tenant: Tenant; readonly value: string }
  | { readonly tenants: readonly Tenant[] }
);

interface Report {
  readonly incomplete: boolean;
  readonly items: readonly { readonly name: string; readonly incomplete?: true }[];
}

class Scenario {
  private readonly seed: number;
  private readonly random: Random;
  private readonly vars: { readonly OPEN_TENANTS: string; readonly MEMBERS: string };
  private readonly bucket = new Bucket();
  private readonly tenants: Tenant[] = [];
  /** The backups, in the order in which they were written. */
  private readonly saved: Saved[] = [];
  private readonly damaged = new Set<string>();
  /** The tenant names with an acknowledged write to the new deployment. */
  private readonly written = new Set<string>();
  private options = {};

  constructor(seed: number) {
    this.seed = seed;
    this.random = new Random(seed);
    this.vars = { OPEN_TENANTS: String(this.chance(0.5)), MEMBERS: this.chance(0.2) ? '3' : '1' };
  }

  private chance(probability: number): boolean {
    return this.random.next() < probability;
  }

  async run(): Promise<void> {
    const lost = await this.populate();
    const next = new Deployment(this.bucket, this.vars, lost, this.seed);
    const repairFiles = this.damageFiles();
    if (!this.saved.some((one) => 'tenant' in one && this.bucket.objects.has(one.file))) return;
    await this.useEarly(next);
    await this.start(next);
    const endFaults = this.startFaults(next);
    await this.useEarly(next);
    await next.world.pass(this.random.pick([1, 3, 15]) * minute);
    endFaults();
    await this.checkReport(next, await next.restored());
    for (const name of this.written) expect(await this.get(next, name, `early-${name}`)).toBe(200);

    if (this.chance(0.5)) repairFiles();
    await this.start(next, { replace: true });
    await this.checkReport(next, await next.restored());
    for (const { name, intact } of this.expected())
      if (intact !== undefined)
        expect([name, await this.valueOf(next, name)]).toEqual([name, intact]);
    // The replaced data is kept.
    for (const name of this.written) expect(next.holderOf(`early-${name}`), name).not.toBe(null);
  }

  private async populate(): Promise<Deployment> {
    const lost = new Deployment(this.bucket, { ...this.vars, MEMBERS: '1' }, undefined, this.seed);
    this.bucket.before = (operation, file) => {
      if (operation !== 'put') return;
      const tenant = this.tenants.find(({ id }) => id === ownerOf(file)?.id);
      const tenants = this.tenants.map((one) => ({ ...one }));
      this.saved.push(tenant ? { file, tenant, value: tenant.value } : { file, tenants });
    };
    for (let round = 0, rounds = this.random.integer(1, 3); round < rounds; round += 1) {
      for (const name of names) await this.change(lost, name, `${name}-${round}`);
      await (round === 0 ? lost.backUp() : lost.world.pass(hour));
    }
    this.bucket.before = () => {};
    return lost;
  }

  private async change(lost: Deployment, name: string, value: string): Promise<void> {
    let tenant = this.tenants.find((one) => one.name === name && !one.isDeleted);
    if (tenant && name !== 'default' && this.chance(0.25)) {
      await lost.call('PUT', `/admin/tenants/${name}`, { adopt: true });
      await lost.must('DELETE', `/admin/tenants/${name}`);
      tenant.isDeleted = true;
      tenant = undefined;
    }
    if (this.chance(0.3)) return;
    if (tenant === undefined) {
      const isFirst = !this.tenants.some((one) => one.name === name);
      const isImplicit = isFirst && this.vars.OPEN_TENANTS === 'true' && this.chance(0.5);
      const hasRecord = name !== 'default' && !isImplicit;
      const id = hasRecord ? (await lost.must('PUT', `/admin/tenants/${name}`)).id : name;
      tenant = { name, id, value, isDeleted: false };
      this.tenants.push(tenant);
    }
    tenant.value = value;
    await lost.must('PUT', `/t/${name}/v1/kv/a`, value);
  }

  /** Returns a function that puts the original files back. */
  private damageFiles(): () => void {
    const { objects } = this.bucket;
    const originals = new Map(objects);
    const rate = this.random.pick([0, 0.2, 0.5]);
    for (const [file, data] of originals) {
      if (!this.chance(rate)) continue;
      const at = this.random.integer(0, data.length - 1);
      const fault = this.random.pick(['missing', 'truncated', 'flipped']);
      if (fault === 'missing') objects.delete(file);
      else if (fault === 'truncated') objects.set(file, data.slice(0, at));
      else objects.set(file, data.with(at, (data[at] as number) ^ 1));
      this.damaged.add(file);
    }
    return () => {
      // A run that had no registry cannot tell the later owners of a name from the earlier ones.
      if ('without_registry' in this.options) return;
      for (const [file, data] of originals) objects.set(file, data);
      this.damaged.clear();
    };
  }

  /** Returns a function that ends the faults. */
  private startFaults(next: Deployment): () => void {
    const [bucketRate, crashRate] = [this.random.pick([0, 0.3, 1]), this.random.pick([0, 0, 0.01])];
    const fromMs = Date.now() + this.random.pick([0, 100, 500]);
    const refused = this.chance(0.2) ? this.random.pick(names) : '-';
    this.bucket.before = (_, file) => {
      if (file.startsWith(refused)) throw new Error('access denied (10003)');
      if (Date.now() >= fromMs && this.chance(bucketRate)) throw new Error('unavailable (10043)');
    };
    next.onCrashPoint = (crash) => this.chance(crashRate) && crash();
    const [full, rows] = [this.random.pick(this.tenants).id, this.random.integer(0, 60)];
    const freeDisk = this.chance(0.3)
      ? refuseAfter(next.group(full), rows, [1], 'database or disk is full')
      : () => {};
    return () => {
      this.bucket.before = () => {};
      next.onCrashPoint = null;
      freeDisk();
    };
  }

  /** Simulates clients and a provisioning script that do not wait for the restore. */
  private async useEarly(next: Deployment): Promise<void> {
    const send = (method: string, path: string, body?: unknown) =>
      next.world.settle(next.request(method, path, body));
    for (const name of names) {
      if (this.chance(0.15)) await send('PUT', `/admin/tenants/${name}`);
      if (this.chance(0.2)) await send('GET', `/t/${name}/v1/kv/a`);
      if (!this.chance(0.15)) continue;
      const response = await send('PUT', `/t/${name}/v1/kv/early-${name}`, 1);
      if (response && response.status < 300) this.written.add(name);
    }
  }

  /** Follows the advice of an error, as an operator would. */
  private async start(next: Deployment, more = {}): Promise<void> {
    const { status, json } = await next.call('POST', '/admin/restore', {
      ...this.options,
      ...more,
    });
    if (status === 202) return;
    const deployment = json.candidates?.at(-1)?.deployment;
    const advice = deployment ? { deployment } : { without_registry: true };
    expect(json.detail).toMatch(deployment ? '--deployment' : '--without-registry');
    expect(this.options).not.toMatchObject(advice);
    this.options = { ...this.options, ...advice };
    await this.start(next, more);
  }

  /** Returns the newest backups of each name whose last known owner is not known to be deleted. */
  private expected() {
    const isIntact = ({ file }: Saved) => !this.damaged.has(file);
    const registry = this.saved.findLast((one) => 'tenants' in one && isIntact(one));
    // The marker of a deletion records no other tenant's backups.
    const lastRegistry = this.saved.findLastIndex(
      (one) => one.file.startsWith('_registry/') && isIntact(one),
    );
    const listed = registry && 'tenants' in registry ? registry.tenants : [];
    const recorded = this.saved
      .filter((one, at) => at < lastRegistry || this.bucket.objects.has(one.file))
      .filter((one) => 'tenant' in one);
    return names.flatMap((name) => {
      const backupsOf = (id: string) => recorded.filter(({ tenant }) => tenant.id === id);
      const isListed = ({ id }: Tenant) => listed.some((one) => one.id === id);
      const owner = this.tenants.findLast(
        (one) => one.name === name && (isListed(one) || backupsOf(one.id).length > 0),
      );
      if (!owner || listed.some(({ id, isDeleted }) => id === owner.id && isDeleted)) return [];
      const backups = backupsOf(owner.id);
      if (backups.length === 0) return [];
      return [{ name, newest: backups.at(-1)?.value, intact: backups.findLast(isIntact)?.value }];
    });
  }

  private async checkReport(next: Deployment, { incomplete, items }: Report): Promise<void> {
    for (const { name, newest } of this.expected()) {
      const isNamed = incomplete && items.some((item) => item.name === name && item.incomplete);
      if (!isNamed) expect([name, await this.valueOf(next, name)]).toEqual([name, newest]);
    }
  }

  /** The first request may only teach the router that the name has a new owner. */
  private async valueOf(next: Deployment, name: string) {
    await read(next, name);
    return read(next, name);
  }

  private async get(next: Deployment, name: string, key: string): Promise<number> {
    await read(next, name);
    return (await next.call('GET', `/t/${name}/v1/kv/${key}`)).status;
  }
}

const count = numberFromEnvironment('RESTORE_SEEDS', scaled(30));
const only = numberFromEnvironment('RESTORE_SEED', 0);
/** In this seed, the newest intact file is the marker of a deletion. */
const markerSeed = 70_706;
const seeds = only ? [only] : [...new Set([markerSeed, ...seedsFor(count)])];

test.each(seeds)(
  'a restore never reports more success than it achieved (seed %i)',
  { tags: 'scaled' },
  (seed) => new Scenario(seed).run(),
);
