/**
 * Generates the files in this directory with a released version of Quorate: its Worker, the
 * databases of a group of three, and a backup of the group. released-store.test.ts opens the last
 * two with the current code, and rolling-deploy.test.ts replaces the Worker with the current one.
 *
 *   git worktree add --detach ../released 257d64e && (cd ../released && npm install)
 *   node test/e2e/released/make.ts ../released
 *
 * Given a name, it builds only the Worker: of b15a099, the last rules version without timestamps,
 * or of d4d2985, the oldest version that may run beside this one:
 *
 *   node test/e2e/released/make.ts ../released worker-rules-11
 *   node test/e2e/released/make.ts ../released worker-rules-14
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { workerBuild } from '../../../scripts/build-worker.ts';

const [, , directory = '', workerName] = process.argv;
const release = resolve(directory);
const entry = { absWorkingDir: release, entryPoints: ['src/index.ts'] };
const { outputFiles } = await build({ ...workerBuild, ...entry, minify: true });
saveFixture(`${workerName ?? 'worker'}.js`, outputFiles[0]?.contents ?? new Uint8Array());
if (workerName) process.exit();

const dataDir = mkdtempSync(join(tmpdir(), 'quorate-released-'));
const base64 = (text: string): string => Buffer.from(text).toString('base64');

const service = spawn('npm', ['run', '--silent', 'serve'], {
  cwd: release,
  env: { ...process.env, PORT: '0', DATA_DIR: dataDir, MEMBERS: '3' },
  stdio: ['ignore', 'pipe', 'inherit'],
});
const [line] = (await once(service.stdout, 'data')) as [Buffer];
const url = /http:\S+/.exec(line.toString())?.[0] ?? '';

let token = '';

async function call(rpc: string, body: object): Promise<Record<string, unknown>> {
  const headers = token === '' ? {} : { authorization: token };
  const response = await fetch(`${url}/v3/${rpc}`, {
    method: 'POST',
    headers,
    body: JSON.stringify(body),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`${rpc}: ${response.status} ${text}`);
  return JSON.parse(text) as Record<string, unknown>;
}

const put = (key: string, value: string, more: object = {}) =>
  call('kv/put', { key: base64(key), value: base64(value), ...more });

for (const value of ['one', 'two', 'three']) await put('app/config', value);
await put('app/gone', 'soon');
await call('kv/deleterange', { key: base64('app/gone') });
await call('kv/compaction', { revision: 3 });
await call('kv/txn', {
  compare: [{ key: base64('app/config'), target: 'VERSION', result: 'EQUAL', version: 3 }],
  success: ['a', 'b'].map((name) => ({
    requestPut: { key: base64(`app/txn/${name}`), value: base64(name) },
  })),
});
await call('lease/grant', { ID: 7, TTL: 9_000_000_000 });
await put('app/leased', 'kept', { lease: 7 });

const { members } = (await call('cluster/member/list', {})) as { members: { ID: string }[] };
await call('cluster/member/update', {
  ID: members[0]?.ID,
  peerURLs: ['http://first.example:2380'],
});

for (const [name, password] of [
  ['root', 'rootpw'],
  ['reader', 'readerpw'],
]) {
  await call('auth/user/add', { name, password });
  await call('auth/role/add', { name });
  await call('auth/user/grant', { user: name, role: name });
}
const perm = { permType: 'READ', key: base64('app/'), range_end: base64('app0') };
await call('auth/role/grant', { name: 'reader', perm });
await call('auth/enable', {});
token = String((await call('auth/authenticate', { name: 'root', password: 'rootpw' })).token);

const backup = await fetch(`${url}/v1/snapshot`, { headers: { authorization: `Bearer ${token}` } });
if (!backup.ok) throw new Error(`backup: ${backup.status} ${await backup.text()}`);
saveFixture('backup', new Uint8Array(await backup.arrayBuffer()));

// This lease expires in the service that later opens the store.
await call('lease/grant', { ID: 8, TTL: 5 });
await put('app/expiring', 'ends', { lease: 8 });

// The service stops while it writes, so that some member has entries in its log that it has not applied.
let acknowledged = 0;
try {
  for (;;) {
    await put('app/counter', String(acknowledged + 1));
    acknowledged += 1;
    if (acknowledged === 20) service.kill('SIGTERM');
  }
} catch {
  await once(service, 'exit');
}

const objects = join(dataDir, 'objects', 'quorate-raft-node');
let isBehind = false;
for (const name of readdirSync(objects).filter((one) => one.endsWith('.sqlite'))) {
  const database = new DatabaseSync(join(objects, name));
  database.exec('PRAGMA wal_checkpoint(TRUNCATE)');
  const isMember = database.prepare("SELECT 1 FROM sqlite_master WHERE name = 'kv_meta'").get();
  const unapplied = 'SELECT 1 FROM raft_log, kv_meta WHERE idx > applied AND kind = 1';
  if (isMember && database.prepare(unapplied).get()) isBehind = true;
  database.close();
  saveFixture(name, readFileSync(join(objects, name)));
}
rmSync(dataDir, { recursive: true });
if (!isBehind) throw new Error('every member has applied its whole log: run this again');
console.log(`app/counter was acknowledged up to ${acknowledged}: the test has this number, too`);

function saveFixture(name: string, data: Uint8Array): void {
  writeFileSync(join(import.meta.dirname, `${name}.gz`), gzipSync(data, { level: 9 }));
}
