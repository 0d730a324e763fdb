import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { KvNamespace } from '../../../client/entries/kv.ts';
import type * as RateLimit from '../../../client/entries/rate-limit.ts';
import type { LockHandle } from '../../../client/index.ts';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';

/** The format of the `deployment-*.json` fixtures, which make-deployment.ts writes. */
export interface Deployment {
  /** The files of the data directory by their relative paths, in base64. */
  readonly files: Readonly<Record<string, string>>;
  /** The files of the scheduled backups, in the same form. Recorded since 0.5.0. */
  readonly backups: Readonly<Record<string, string>>;
  /** Later backups under `backupKey`, in which `acme` also has the key `encrypted`. Recorded since 0.10.0. */
  readonly encryptedBackups?: Readonly<Record<string, string>>;
  /** A snapshot of the tenant `acme`, in base64. */
  readonly snapshot: string;
  /** What the release returned just before it stopped. */
  readonly reads: readonly Exchange[];
  /** Idempotent writes, whose responses are stored for a day after `recordedAtMs`. Recorded since 0.5.0. */
  readonly writes: readonly Exchange[];
  readonly recordedAtMs: number;
  /** The handle of a held lock of the tenant `jobs`, as an application stores it. Recorded since 0.6.0. */
  readonly handle: LockHandle | undefined;
  /** The commits of `db.transaction` in the tenant `bank`, which are stored like `writes`. Recorded since 0.7.0. */
  readonly commits: readonly Exchange[];
  /** The registry's usage on the day of the recording. Members may report more later. Recorded since 0.7.0. */
  readonly usage: Admin['usage']['items'];
  /** The IDs that the tenant `replaced` had before each of two restores. Recorded since 0.8.0. */
  readonly formerIds: readonly string[];
}

/** The requests of the tenant `quiet`, whose daily report is still unsent. Recorded since 0.8.0. */
export const quietRequests = 5;

/** The format of the `cluster-*.json` fixtures, which make-cluster.ts writes. */
export interface RebuiltNode {
  readonly files: Deployment['files'];
  /** A token of the tenant `acme`, from before the rebuild. */
  readonly token: string;
  /** The fencing token of its lock `job`, which was held during the rebuild. */
  readonly lockToken: number;
}

export interface Exchange {
  readonly call: Call;
  readonly status: number;
  readonly body: object;
}

export type Call = readonly [
  method: string,
  path: string,
  body?: unknown,
  token?: string | null,
  headers?: Readonly<Record<string, string>>,
];

/** Deleted tenants are purged at once. Otherwise, the test would change as a fixture ages. */
export const variables = { API_TOKEN: 'sesame', OPEN_TENANTS: 'true', KEEP_DELETED_DAYS: '0' };

export const backupVariables = (directory: string) => ({
  BACKUP_TO: directory,
  BACKUP_EVERY: '1d',
  BACKUP_SECRET: 'the secret of the recorded backups',
});

export const backupKey = Buffer.alloc(32, 'recorded').toString('base64');

export function send(url: string, [method, path, body, token, extra]: Call) {
  const headers = {
    authorization: `Bearer ${token ?? variables.API_TOKEN}`,
    accept: 'application/json',
    ...extra,
  };
  return fetch(url + path, { method, headers, body: body ? JSON.stringify(body) : null });
}

export async function until(condition: () => Promise<boolean> | boolean): Promise<void> {
  for (const end = Date.now() + 120_000; !(await condition()); await sleep(200))
    if (Date.now() > end) throw new Error(`Timed out waiting for ${condition}`);
}

export const pathsIn = (directory: string) =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' })
    // Each start writes run/ again.
    .filter((path) => !path.startsWith('run/') && statSync(join(directory, path)).isFile());

export const filesIn = (directory: string) =>
  Object.fromEntries(
    pathsIn(directory).map((path) => [path, readFileSync(join(directory, path), 'base64')]),
  );

export function writeFiles(files: Deployment['files'], directory: string): void {
  for (const [path, contents] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, path)), { recursive: true });
    writeFileSync(join(directory, path), contents, 'base64');
  }
}

/** The periods are so long that no limit gains a request before the fixture's tokens expire. */
export function adapterLimits({ fixedWindow, slidingWindow, tokenBucket }: typeof RateLimit) {
  const per = '3650d';
  return {
    fixed: fixedWindow({ limit: 10, per }),
    sliding: slidingWindow({ limit: 10, per: '36500d' }),
    bucket: tokenBucket({ limit: 1, burst: 5, per }),
  };
}

/** The keys of the Workers KV namespace that the tenant `moves` takes over, under two prefixes. */
export const oldKeys = ['copied', 'deleted', 'overwritten', 'uncopied'].map((name) => ({ name }));

export const readOld = async (names: readonly string[]) =>
  names.map((name) => ({ value: new TextEncoder().encode(`old ${name}`), metadata: { name } }));

export const oldNamespace = () =>
  ({ get: async (name: string) => `old ${name}` }) as unknown as KvNamespace;
