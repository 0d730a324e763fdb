/** Deployments in virtual time that share a bucket, so that one can be lost and another restored from it. */

import { type Config, configOf } from '../../src/common/settings/config.ts';
import { scheduleBackups } from '../../src/control/backups/round.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import type { Cluster, Instance } from './cluster.ts';
import { Fleet, type JsonResponse, type Vars } from './fleet.ts';

export const minute = 60_000;
export const hour = 60 * minute;
const year2027 = Date.parse('2027-01-01T00:00:00Z');

/** The subset of an R2 bucket that the product uses. */
export class Bucket {
  readonly objects: Map<string, Uint8Array>;
  /** Called before each operation. The hook may throw or delay the operation. */
  before: (operation: string, key: string) => void | Promise<void> = () => {};
  pageSize = 7;

  constructor(objects: Iterable<[string, Uint8Array]> = []) {
    this.objects = new Map(objects);
  }

  /** Oldest first. */
  names(prefix: string): string[] {
    return [...this.objects.keys()].filter((name) => name.startsWith(prefix)).sort();
  }

  corrupt(name: string): void {
    const data = (this.objects.get(name) as Uint8Array).slice();
    data[data.length - 1] = (data.at(-1) as number) ^ 1;
    this.objects.set(name, data);
  }

  /** `enter` decides whether the call is sent at all. */
  binding(enter = async () => {}): R2Bucket {
    const begin = (operation: string, key: string) =>
      enter().then(() => this.before(operation, key));
    const { objects } = this;
    return {
      list: async ({ prefix = '', startAfter = '', cursor = '' }) => {
        await begin('list', prefix);
        const names = this.names(prefix).filter((name) => name > (cursor || startAfter));
        const page = names
          .slice(0, this.pageSize)
          .map((key) => ({ key, size: objects.get(key)?.length }));
        return { objects: page, truncated: names.length > page.length, cursor: page.at(-1)?.key };
      },
      get: async (key: string) => {
        await begin('get', key);
        return objects.has(key) ? { body: [objects.get(key)] } : null;
      },
      put: async (key: string, data: Uint8Array) => {
        await begin('put', key);
        objects.set(key, data);
      },
      delete: async (keys: string[]) => {
        await begin('delete', keys[0] ?? '');
        for (const key of keys) objects.delete(key);
      },
    } as never;
  }
}

/** Each simulated message needs the schedule, which a test may change, and parsing the settings is slow. */
const configs = new Map<unknown, Config>();
const configWith = (BACKUP_EVERY: unknown) =>
  configs.getOrInsertComputed(BACKUP_EVERY, () => configOf({ BACKUP_EVERY }));

export class Deployment extends Fleet {
  readonly bucket: Bucket;
  /** The latency of the bucket's responses. */
  bucketMs = 20;

  /** The deployment starts a minute after `predecessor` was lost. */
  constructor(bucket: Bucket, vars: Vars = {}, predecessor?: Deployment, seed = 1) {
    const startMs = predecessor ? predecessor.world.now + minute : year2027;
    const backups = { BACKUP_EVERY: '1h', BACKUP_SECRET: 'hush', BACKUPS: bucket.binding() };
    // IDs are drawn from the seed, and a deployment must not repeat those of its predecessor.
    super(seed + startMs / 1_000, { MEMBERS: '1', ...backups, ...vars });
    this.world.now = startMs;
    this.bucket = bucket;
    this.reportsUsage = true;
  }

  override group(tenant: string): Cluster {
    const group = super.group(tenant);
    const { backupEveryMs } = configWith(this.vars.BACKUP_EVERY);
    if (group.settings.backupEveryMs !== backupEveryMs)
      group.settings = { ...group.settings, backupEveryMs };
    return group;
  }

  override envOf(instance: Instance, tenant = '_system'): RouterEnv {
    const BACKUPS = this.bucket.binding(async () => {
      if (!instance.isStopped) this.group(tenant).onStep(instance.slot);
      if (!instance.isStopped) this.group(tenant).countCall(instance.meter, 'internal');
      const wait = () => (instance.isStopped ? new Promise(() => {}) : this.sleep(this.bucketMs));
      await (instance.meter.connections?.run(wait) ?? wait());
    });
    return { ...super.envOf(instance, tenant), BACKUPS };
  }

  async call(method: string, path: string, body?: unknown, token?: string): Promise<JsonResponse> {
    const response = await this.world.settle(this.request(method, path, body, token));
    if (response === null) throw new Error(`${method} ${path}: no response`);
    return response;
  }

  /** Returns the body of a successful response. */
  async must(method: string, path: string, body?: unknown, token?: string) {
    const { status, json } = await this.call(method, path, body, token);
    if (status >= 300) throw new Error(`${method} ${path}: ${status} ${json?.detail}`);
    return json;
  }

  /** Starts the schedule, as a member of a real deployment does, and waits for the first round. */
  async backUp(): Promise<void> {
    // This request creates the registry. It is retried because the router may crash.
    while ((await this.world.settle(this.request('GET', '/admin/backups/status')))?.status !== 200);
    const instance = this.group('_system').instance(1);
    instance.begin(0);
    await this.world.settle(
      Promise.race([scheduleBackups(this.envOf(instance)), this.sleep(minute)]),
    );
    await this.world.pass(minute);
  }

  async restore(body = {}) {
    await this.must('POST', '/admin/restore', body);
    return this.restored();
  }

  async restored() {
    for (let waitMs = 2_000; waitMs < 2 * hour; waitMs *= 1.5) {
      await this.world.pass(waitMs);
      const progress = await this.must('GET', '/admin/restore');
      if (progress.state === 'done') return progress;
    }
    throw new Error(`not restored: ${JSON.stringify(await this.must('GET', '/admin/restore'))}`);
  }

  /** The tenant's keys with their values and revisions, or the status of the refusal. */
  async keysOf(name: string, token?: string) {
    const range = { key: 'AA==', range_end: 'AA==' };
    const { status, json } = await this.call('POST', `/t/${name}/v3/kv/range`, range, token);
    return status === 200 ? (json.kvs ?? []) : status;
  }
}
