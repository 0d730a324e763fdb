/**
 * Fills a server of a released version, and saves its data directory, its backups, a snapshot and its responses.
 * released-store.test.ts expects the same responses from the current code.
 *
 *   git worktree add --detach ../released 8f5dc62 && (cd ../released && npm install)
 *   node test/e2e/released/make-deployment.ts ../released 0.6.0
 *
 * The fixtures come from b15a099 (0.1.0-early), d4d2985 (0.1.0), 38f6711 (0.2.0), a20ee74 (0.3.0),
 * c001510 (0.4.0), b4dde91 (0.5.0), 8f5dc62 (0.6.0), 610f71b (0.7.0), c2d6c08 (0.8.0), 59bd34e (0.8.1),
 * dc6c1eb (0.9.0), 7b5c3a5 (0.10.0), 908609e (0.11.0), b486e2d4 (0.12.0) and db3db795a (0.13.0).
 * Their tokens expire ten years after they were generated, which is the longest TTL that a token can have.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import type { Client } from '../../../client/index.ts';
import {
  adapterLimits,
  backupKey,
  backupVariables,
  type Call,
  type Deployment,
  type Exchange,
  filesIn,
  oldKeys,
  oldNamespace,
  pathsIn,
  quietRequests,
  readOld,
  send,
  until,
  variables,
} from './deployment.ts';
import { writeRecording } from './packed.ts';

const [, , release, version] = process.argv;
if (!release || !version) throw new Error('Usage: make-deployment.ts CHECKOUT VERSION');
const isAtLeast = (other: string) => version.localeCompare(other, 'en', { numeric: true }) >= 0;
const ttl = `${3_650 * 86_400}s` as const;
const anyName = isAtLeast('0.13.0') ? { anyName: true } : {};
/** These change with time, or are only meant for people. */
const unstableFields = new Set([
  'header',
  'expires_in',
  'TTL',
  'usage',
  'reported_at',
  'last_used_at',
  'title',
  'detail',
  'instance',
]);

const dataDir = mkdtempSync(join(tmpdir(), 'quorate-released-'));
const backupDir = mkdtempSync(join(tmpdir(), 'quorate-released-backups-'));
let url: string | undefined;

/** Returns the function that stops the server. */
async function start(more: Record<string, string> = {}): Promise<() => Promise<unknown>> {
  const server = spawn(process.execPath, ['scripts/serve.ts'], {
    cwd: release,
    env: {
      ...process.env,
      ...variables,
      ...(isAtLeast('0.5.0') && backupVariables(backupDir)),
      ...(isAtLeast('0.8.0') && { USAGE_REPORTS: 'daily' }),
      PORT: '0',
      DATA_DIR: dataDir,
      MEMBERS: '3',
      ...more,
    },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  process.on('exit', () => server.kill());
  [url] = /http:\/\/[\d.:]+/.exec(String(await once(server.stdout, 'data'))) ?? [];
  return () => {
    server.kill();
    return once(server, 'exit');
  };
}

async function succeed(...call: Call): Promise<Response> {
  const response = await send(`${url}`, call);
  if (!response.ok) throw new Error(`${call[0]} ${call[1]}: ${await response.text()}`);
  return response;
}

const write = async (...call: Call) => JSON.parse((await (await succeed(...call)).text()) || '{}');

const reads: Exchange[] = [];
const writes: Exchange[] = [];

async function record(status: number, ...call: Call): Promise<void> {
  const response = await send(`${url}`, call);
  const text = await response.text();
  if (response.status !== status) throw new Error(`${call[1]}: ${response.status} ${text}`);
  const body = JSON.parse(text, (name, value) => (unstableFields.has(name) ? undefined : value));
  (call[4]?.['idempotency-key'] ? writes : reads).push({ call, status, body });
}

async function backUp(): Promise<void> {
  const isRoundOver = async () =>
    (await write('GET', '/admin/backups/status')).schedule.next_round_at !== null;
  await until(isRoundOver);
  await write('POST', '/admin/backups');
  await until(isRoundOver);
}

function untilRules(name: string, version: number): Promise<void> {
  const hasThem = ({ rules }: { rules?: { applied: number } }) => (rules?.applied ?? 0) >= version;
  return until(async () => (await write('GET', `/t/${name}/v1/status`)).members.every(hasThem));
}

/** The revision of the tenant `unsaved` before its last transactions. */
let savedRevision = 0;

/** Whether a member's log has the writes to `only-in-log`, and its tables do not. */
function hasUnsavedTransactions(path: string): boolean {
  if (!path.endsWith('.sqlite')) return false;
  using db = new DatabaseSync(join(dataDir, path));
  if (!db.prepare("SELECT 1 FROM sqlite_master WHERE name = 'kv_meta'").get()) return false;
  const isLogged = "EXISTS (SELECT 1 FROM raft_log WHERE instr(data, CAST('only-in-log' AS BLOB)))";
  const query = `SELECT 1 FROM kv_meta WHERE rules >= 18 AND revision <= ? AND ${isLogged}`;
  return db.prepare(query).get(savedRevision) !== undefined;
}

const load = (path: string) => import(pathToFileURL(resolve(`${release}`, path)).href);

const connectTo = async (tenantUrl: string) =>
  (await load('client/index.ts')).connect(tenantUrl, { token: variables.API_TOKEN });

/** Stores KV metadata and the state of each kind of limit, with the release's own client. */
async function useAdapters(tenantUrl: string): Promise<void> {
  const db = await connectTo(tenantUrl);
  const kv = (await load('client/entries/kv.ts')).kvNamespace(db, { prefix: 'kv/' });
  await kv.put('lasting', 'a', { metadata: { owner: 'Zoë' } });
  await kv.put('expiring', 'b', { metadata: [1, 2], expirationTtl: 3_650 * 86_400 });
  const rateLimit = await load('client/entries/rate-limit.ts');
  await rateLimit.rateLimiter(db, { limits: adapterLimits(rateLimit) }).consume('ann', { cost: 3 });
  // This key expires within seconds, so it must not be recorded.
  await until(async () => (await db.get('rate/bucket/clock/ann')) === null);
}

/** Sending one of these again returns its stored response. */
async function recordFencedWrites(name: string, fence: string, isHeld: boolean): Promise<void> {
  const then = [{ type: 'increment', key: 'paid', by: 10 }];
  const compare = [{ key: 'absent', target: 'mod_revision', value: 1 }];
  const requests = [
    [201, 'PUT', `kv/${name}`, 1],
    [200, 'POST', 'increment/paid', { by: 1 }],
    [200, 'POST', 'txn', { then }],
    [200, 'POST', 'txn', { compare, then }],
    [200, 'DELETE', `kv/${name}`, null],
  ] as const;
  for (const [at, [status, method, path, body]] of requests.entries()) {
    const headers = { 'kv-fence': fence, 'idempotency-key': `${name}-${at}` };
    await record(isHeld ? status : 412, method, `/t/locks/v1/${path}`, body, null, headers);
  }
}

/** Leaves a held lock with two waiters, and the stored responses of a former holder. */
async function useLocks(): Promise<void> {
  const path = '/t/locks/v1/locks/job';
  const { token } = await write('POST', path, { ttl, owner: 'former' });
  await recordFencedWrites('accepted', `job=${token}`, true);
  await write('DELETE', path, null, null, { 'if-match': `"${token}"` });
  await write('POST', path, { ttl, owner: 'ann' });
  await recordFencedWrites('refused', `job=${token}`, false);
  const db = await connectTo(`${url}/t/locks`);
  for (const [at, owner] of ['bob', 'eve'].entries()) {
    void db.withLock('job', () => {}, { ttl, owner, ...anyName }).catch(() => {});
    await until(async () => (await db.list({ prefix: 'job/' })).items.length === at + 2);
  }
  await record(200, 'GET', path);
  await record(200, 'GET', '/t/locks/v1/kv?prefix=');
}

/** Leaves a move from Workers KV that has copied one key, and another that has ended. */
async function moveFromWorkersKv(): Promise<void> {
  const db = await connectTo(`${url}/t/moves`);
  const { Move } = await load('src/transfer/move/copy.ts');
  const { movingNamespace } = await load('src/transfer/move/fallback.ts');
  for (const prefix of ['running/', 'ended/']) {
    const kv = movingNamespace({ db, prefix, old: oldNamespace });
    await kv.put('overwritten', 'new');
    await kv.delete('deleted');
  }
  // Version 0.5.0 reads one name at a time.
  const read = async (names: string | string[]) =>
    Array.isArray(names) ? readOld(names) : (await readOld([names]))[0];
  await new Move(db, 'running/', read).run('copy', oldKeys.slice(0, 1), () => {});
  const ended = new Move(db, 'ended/', read);
  for (const pass of ['copy', 'verify']) await ended.run(pass, oldKeys, () => {});
  await ended.end();
  await ended.removeMarkers();
  await record(200, 'GET', '/t/moves/v1/kv?prefix=');
}

/** Leaves results and a claim of `remember`, and returns the handle of a held lock. */
async function startJobs(): Promise<Deployment['handle']> {
  const db = await connectTo(`${url}/t/jobs`);
  await db.remember('kept', () => ({ user: 'Zoë', at: new Date(0) }));
  await db.remember('expiring', () => 7, { ttl });
  await db.remember('empty', () => {});
  void db.remember('claimed', () => new Promise(() => {}), { claimTtl: ttl });
  await until(async () => (await db.get('claimed')) !== null);
  const handle = await db.acquireLock('report', { ttl, owner: 'ann', ...anyName });
  await record(200, 'GET', '/t/jobs/v1/kv?prefix=');
  return handle;
}

/** Returns the commits of the release's own client: successful ones, a conflict, and one that passes a limit. */
async function runTransactions(): Promise<Exchange[]> {
  const commits: Exchange[] = [];
  async function forward(target: string, init: RequestInit): Promise<Response> {
    const { pathname, search } = new URL(target);
    const response = await fetch(url + pathname + search, init);
    const headers = Object.fromEntries(new Headers(init.headers));
    if (pathname.endsWith('/txn') && headers['idempotency-key'])
      commits.push({
        call: ['POST', pathname + search, await new Response(init.body).json(), null, headers],
        status: response.status,
        body: await response.clone().json(),
      });
    return response;
  }
  await write('PUT', '/admin/tenants/bank', {});
  const options = { tenant: 'bank', token: variables.API_TOKEN };
  const db: Client = (await load('client/index.ts')).connect({ fetch: forward }, options);
  const pay = (on: Pick<Client, 'transaction'>, id: string, amount: number) =>
    on.transaction(async (tx) => {
      if (await tx.get(`payments/${id}`)) return;
      tx.put(`payments/${id}`, amount, { ttl });
      tx.increment('credits', { by: -amount, min: 0 });
    });
  await db.transaction((tx) => tx.put('credits', 100));
  for (let n = 0; n < 40; n += 1) await pay(db, String(n), 1);
  await pay(db, 'excessive', 100).catch(() => {});
  await db.withLock('till', (lock) => pay(lock, 'fenced', 10), anyName);
  await db.transaction(async (tx) => {
    const { items } = await tx.list({ prefix: 'seats/' });
    if (items.length === 0) await db.put('seats/0', 'rival');
    tx.put(`seats/${items.length}`, 'mine');
    tx.delete('payments/0');
  });
  if (isAtLeast('0.8.0')) {
    await untilRules('bank', 19);
    // Unlike a transaction, this makes the members save their state, which packs the responses.
    await write('POST', '/t/bank/v3/auth/role/add', { name: 'teller' });
  }
  if (isAtLeast('0.12.0')) {
    // A commit that compares the number of so many keys needs rules 20.
    for (let n = 0; n < 130; n += 1) await write('PUT', `/t/bank/v1/kv/rows/${n}`, 1);
    await db.transaction(async (tx) => {
      tx.put('row-count', (await tx.list({ prefix: 'rows/' })).items.length);
    });
    await untilRules('bank', 20);
  }
  await record(200, 'GET', '/t/bank/v1/kv?prefix=');
  return commits;
}

/** Restores a tenant twice, and returns its former IDs once their groups are purged. */
async function replaceTwice(name: string): Promise<string[]> {
  const path = `/admin/tenants/${name}`;
  const backup = pathsIn(backupDir).find((file) => file.startsWith(`${name}/`));
  const ids: string[] = [];
  while (ids.length < 2) {
    ids.push((await write('GET', path)).id);
    await write('POST', `${path}/restore`, { backup, replace: true });
  }
  await write('PUT', `/t/${name}/v1/kv/owner`, 'successor');
  for (const id of ids) await send(`${url}`, ['DELETE', `${path}?purge=1&id=${id}`]);
  await until(async () =>
    (await write('GET', '/admin/tenants?state=deleted')).items.every(
      ({ id }: { id: string }) => !ids.includes(id),
    ),
  );
  return ids;
}

/** Begins an erasure that cannot reach the tenant's backups. Returns the function that brings them back. */
async function beginErasure(id: string): Promise<() => void> {
  const [folder, hidden] = [join(backupDir, id), `${backupDir}-hidden`];
  renameSync(folder, hidden);
  writeFileSync(folder, '');
  const { pending } = await write('POST', '/admin/erasures', { id });
  if (!pending) throw new Error('The erasure has finished');
  return () => {
    rmSync(folder);
    renameSync(hidden, folder);
  };
}

/** Turns encryption on, and returns the files of a full round and of one after a further write. */
async function encryptBackups(): Promise<Deployment['backups']> {
  for (const path of pathsIn(backupDir)) rmSync(join(backupDir, path));
  const stop = await start({ QUORATE_BACKUP_KEYS: backupKey });
  await backUp();
  await write('PUT', '/t/acme/v1/kv/encrypted', 1);
  await backUp();
  await stop();
  return filesIn(backupDir);
}

const stop = await start();
await write('PUT', '/admin/tenants/acme', { labels: { plan: 'gold' }, quota_bytes: 1 << 28 });
for (const name of ['paused', 'gone', 'reused'])
  await write('PUT', `/admin/tenants/${name}`, { size: 1 });
for (const name of ['default', 'implicit', 'paused', 'gone', 'reused'])
  await write('PUT', `/t/${name}/v1/kv/owner`, { name });
await write('PATCH', '/admin/tenants/paused', { state: 'suspended' });
for (const name of ['gone', 'reused']) await write('DELETE', `/admin/tenants/${name}`);
await write('PUT', '/admin/tenants/reused', { size: 1 });
// In b15a099, the first request to a reused name returns 503.
await send(`${url}`, ['GET', '/t/reused/v1/kv/owner']);
await write('PUT', '/t/reused/v1/kv/successor', 1);

const acme = '/t/acme';
await write('POST', `${acme}/v1/leases`, { id: '7', ttl });
await write('PUT', `${acme}/v1/kv/leased?lease=7`, 1);
await write('PUT', `${acme}/v1/kv/session?ttl=${ttl}`, { user: 'Zoë' });
await write('POST', `${acme}/v3/kv/put`, { key: '/wD+', value: 'AP+A' });
await write('PUT', `${acme}/v1/kv/large`, 'x'.repeat(100_000));
for (let n = 0; n < 150; n += 1) await write('PUT', `${acme}/v1/kv/app/${n % 40}`, { n });
await write('DELETE', `${acme}/v1/kv?prefix=app/3`);
await write('POST', `${acme}/v3/kv/compaction`, { revision: 100, physical: true });
await write('POST', `${acme}/v3/auth/role/add`, { name: 'reader' });
await write('POST', `${acme}/v3/auth/role/grant`, { name: 'reader', perm: { key: 'YQ==' } });
await write('POST', `${acme}/v3/auth/user/add`, { name: 'ann', password: 'annpw' });
await write('POST', `${acme}/v3/auth/user/grant`, { user: 'ann', role: 'reader' });
const reader = await write('POST', `${acme}/v1/tokens`, {
  name: 'reader',
  scope: 'read',
  prefixes: ['app/'],
  ttl,
});
const revoked = await write('POST', `${acme}/v1/tokens`, { name: 'revoked', scope: 'read', ttl });
await write('DELETE', `${acme}/v1/tokens/${revoked.id}`);
if (isAtLeast('0.3.0')) {
  await write('POST', `${acme}/v1/increment/counter`, { by: 5, max: 9, ttl });
  await write('PATCH', '/admin/tenants/acme', { local_reads: true });
  await write('DELETE', '/admin/tenants/default');
  await write('PUT', '/v1/kv/successor', 1);
}
if (isAtLeast('0.4.0')) {
  await write('PUT', '/admin/tenants/weekly', { size: 1, history: '7d' });
  await write('PUT', '/admin/tenants/archive', { size: 1, history: 'all' });
  for (const name of ['default', 'implicit', 'weekly', 'archive']) {
    const base = `/t/${name}/v1/kv/sessions`;
    for (const id of ['kept', 'ended']) await write('PUT', `${base}/${id}?ttl=${ttl}`, { id });
    await write('DELETE', `${base}/ended`);
  }
  await useAdapters(`${url}/t/adapters`);
  for (const name of ['weekly', 'archive', 'adapters'])
    await record(200, 'GET', `/t/${name}/v1/kv?prefix=`);
}
const handle = isAtLeast('0.6.0') ? await startJobs() : undefined;
const commits = isAtLeast('0.7.0') ? await runTransactions() : [];
if (isAtLeast('0.8.0')) {
  for (const name of ['replaced', 'erased']) {
    await write('PUT', `/admin/tenants/${name}`, { size: 1 });
    await write('PUT', `/t/${name}/v1/kv/owner`, 'first');
  }
  await backUp();
}
const formerIds = isAtLeast('0.8.0') ? await replaceTwice('replaced') : [];
if (isAtLeast('0.5.0')) {
  // Rules 18 record that a tenant was never migrated when its audit log drops the first entry.
  for (let round = 0; round < 26; round += 1)
    for (const action of ['add', 'delete']) {
      const roles = Array.from({ length: 20 }, (_, n) => ({ name: `r${n}`, role: `r${n}` }));
      await Promise.all(
        roles.map((role) => write('POST', `/t/audited/v3/auth/role/${action}`, role)),
      );
    }
  await record(200, 'GET', '/t/audited/v1/audit?limit=3');

  // A tenant that lacks space compacts its history, and ends the leases of deleted keys.
  await write('PUT', '/admin/tenants/crowded', { size: 1, quota_bytes: 1 << 20 });
  for (let n = 0; n < 40; n += 1) {
    await write('PUT', `/t/crowded/v1/kv/${n}?ttl=${ttl}`, 'x'.repeat(50_000));
    if (n % 20 > 0) await write('DELETE', `/t/crowded/v1/kv/${n}`);
  }
  await record(200, 'GET', '/t/crowded/v1/kv?prefix=');
  await record(410, 'GET', '/t/crowded/v1/kv?prefix=&revision=2');

  await useLocks();
  await moveFromWorkersKv();

  // A purge leaves a marker beside the tenant's backups.
  await write('PUT', '/admin/tenants/purged', { size: 1 });
  await write('PUT', '/t/purged/v1/kv/owner', 1);
  await backUp();
  await write('DELETE', '/admin/tenants/purged');
  await until(() => pathsIn(backupDir).some((path) => path.endsWith('.purged')));
  await backUp();

  if (isAtLeast('0.8.0')) {
    await write('PUT', '/admin/tenants/quiet', {});
    for (let n = 0; n < quietRequests; n += 1) {
      await write('GET', '/t/quiet/v1/kv?prefix=');
      // A member saves its counters when it becomes idle.
      await sleep(3_000);
    }
  }

  // The adapters cause the adoption of rules 18, under which these transactions are only in the Raft log.
  await useAdapters(`${url}/t/unsaved`);
  await untilRules('unsaved', 18);
  savedRevision = (await write('GET', '/t/unsaved/v1/kv?prefix=')).revision;
  const put = { type: 'put', key: 'only-in-log', value: 'a' };
  const increment = { type: 'increment', key: 'counter', by: 2, ttl };
  for (const then of [
    [put, increment],
    [
      { ...put, ttl },
      { type: 'delete', key: 'kv/lasting' },
    ],
  ])
    await write('POST', '/t/unsaved/v1/txn', { then });
  await (await connectTo(`${url}/t/unsaved`)).increment('counter', { once: true });
  await record(200, 'GET', '/t/unsaved/v1/kv?prefix=');
  await record(200, 'GET', '/t/unsaved/v1/changes?prefix=&limit=100');
}
const returnBackups = isAtLeast('0.8.0') ? await beginErasure('erased') : null;
// In a release with packed rows, the last writes are only in the Raft log.
await write('POST', `${acme}/v1/locks/job`, { ttl, owner: 'ann' });

for (const name of ['acme', 'default', 'implicit', 'reused'])
  await record(200, 'GET', `/t/${name}/v1/kv?prefix=`);
await record(200, 'GET', `${acme}/v1/kv?prefix=app/&revision=100`);
await record(410, 'GET', `${acme}/v1/kv?prefix=app/&revision=99`);
if (version !== '0.1.0-early') await record(200, 'GET', `${acme}/v1/changes?prefix=app/&limit=100`);
await record(200, 'GET', `${acme}/v1/locks/job`);
await record(200, 'POST', `${acme}/v3/lease/timetolive`, { ID: 7, keys: true });
await record(200, 'POST', `${acme}/v3/auth/user/get`, { name: 'ann' });
await record(200, 'POST', `${acme}/v3/auth/role/get`, { role: 'reader' });
await record(200, 'GET', '/v1/kv/app/0', null, reader.token);
await record(403, 'GET', '/v1/kv/session', null, reader.token);
await record(401, 'GET', '/v1/kv/app/0', null, revoked.token);
await record(403, 'GET', '/t/paused/v1/kv/owner');
await record(404, 'GET', '/t/gone/v1/kv/owner');
await record(200, 'GET', '/admin/tenants');
if (isAtLeast('0.5.0')) await record(200, 'GET', '/admin/tenants?include=implicit');
const snapshot = Buffer.from(await (await succeed('GET', `${acme}/v1/snapshot`)).arrayBuffer());
const usage = isAtLeast('0.7.0') ? (await write('GET', '/admin/usage')).items : [];

await stop();
returnBackups?.();
const deployment: Deployment = {
  files: filesIn(dataDir),
  backups: filesIn(backupDir),
  snapshot: snapshot.toString('base64'),
  reads,
  writes,
  recordedAtMs: Date.now(),
  handle,
  commits,
  usage,
  formerIds,
};
if (isAtLeast('0.5.0') && !pathsIn(dataDir).some(hasUnsavedTransactions))
  throw new Error('Every member has saved its transactions, so none would be replayed');
const encryptedBackups = isAtLeast('0.10.0') ? await encryptBackups() : undefined;
for (const directory of [dataDir, backupDir]) rmSync(directory, { recursive: true });
writeRecording(`deployment-${version}.json`, JSON.stringify({ ...deployment, encryptedBackups }));
// The waiters would keep trying to reach the server.
process.exit();
