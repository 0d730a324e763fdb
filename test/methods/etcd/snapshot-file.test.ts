/**
 * A real etcd's snapshot goes into Quorate and back into a real etcd, which reports the source's hash. Uses the
 * `etcd` and `etcdctl` on the PATH, and `etcdutl` if there is one.
 */
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startBridge } from '../../support/bridge.ts';
import { etcdVersion, withEtcd } from '../../support/etcd.ts';
import { Random } from '../../support/random.ts';
import { type Server, startServer } from '../../support/server.ts';

const execute = promisify(execFile);
const utility = spawnSync('etcdutl', ['version']).error ? 'etcdctl' : 'etcdutl';
const base64 = (text: string) => btoa(text);

describe.skipIf(etcdVersion() === null)("etcd's snapshot file", () => {
  let directory: string;
  let server: Server;
  const file = (name: string) => join(directory, name);

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), 'quorate-etcd-file-'));
    server = await startServer({ members: 1 });
  });
  afterAll(async () => {
    await server.stop();
    rmSync(directory, { recursive: true });
  });

  function quorate(tenant: string, ...args: string[]) {
    const env = { ...process.env, QUORATE_CONFIG: file('login.json'), QUORATE_URL: server.url };
    const all = ['test/support/quorate.ts', ...args, '--tenant', tenant];
    return execute(process.execPath, all, { env });
  }

  async function etcdctl(url: string, ...args: string[]): Promise<string> {
    return (await execute('etcdctl', ['--endpoints', url, ...args])).stdout;
  }

  /** `snapshot status` checks every page, and `snapshot restore` the checksum. */
  function withRestored<Result>(path: string, use: (url: string) => Promise<Result>) {
    const run = (...args: string[]) =>
      execFileSync(utility, ['snapshot', ...args], { stdio: 'pipe' });
    run('status', path);
    return withEtcd(use, {
      prepare: (dataDir, flags) => void run('restore', path, '--data-dir', dataDir, ...flags),
    });
  }

  it.each([1, 2, 3])('keeps the hash of the history of seed %i', async (seed) => {
    const [tenant, original, saved] = [`seed-${seed}`, file(`${seed}.db`), file(`${seed}.out.db`)];
    const source = await withEtcd(async (url) => {
      await writeHistory(url, new Random(seed));
      await etcdctl(url, 'snapshot', 'save', original);
      return { hash: await hashOf(url), state: await stateOf(url) };
    });
    await quorate(tenant, 'restore', original);
    expect(await stateOf(`${server.url}/t/${tenant}`)).toEqual(source.state);
    await quorate(tenant, 'snapshot', saved, '--format', 'etcd');
    await withRestored(saved, async (url) => {
      expect({ hash: await hashOf(url), state: await stateOf(url) }).toEqual(source);
      // bbolt has to split, merge and free the pages that Quorate wrote.
      await call(url, 'kv/put', { key: base64('new') });
      const { header } = await call(url, 'kv/deleterange', everything);
      await call(url, 'kv/compaction', { revision: header.revision, physical: true });
      await etcdctl(url, 'snapshot', 'save', saved);
      execFileSync(utility, ['snapshot', 'status', saved], { stdio: 'pipe' });
    });
  });

  it('is returned by `etcdctl snapshot save` through a bridge, with the passwords that came from etcd', async () => {
    await quorate('users', 'restore', 'test/etcd/etcd-file/etcd-3.4.db.gz');
    const flags = ['--tenant', 'users', '--snapshot-format', 'etcd'];
    const bridge = await startBridge(server.url, flags);
    const [root, saved] = [['--user', 'root:sesame'], file('users.db')];
    try {
      await etcdctl(bridge.address, ...root, 'user', 'add', 'bob:old');
      await etcdctl(bridge.address, ...root, 'user', 'grant-role', 'bob', 'reader');
      await expect(etcdctl(bridge.address, 'snapshot', 'save', saved)).rejects.toThrow('user name');
      await etcdctl(bridge.address, ...root, 'snapshot', 'save', saved);
      expect(bridge.log()).toMatch(/need a new password in etcd.*: "bob"\./);
    } finally {
      await bridge.stop();
    }
    await withRestored(saved, async (url) => {
      const get = (user: string, key: string) => etcdctl(url, '--user', user, 'get', key);
      expect(await get('alice:pässword', 'app/a')).toBe('app/a\n2\n');
      await expect(get('alice:pässword', 'secret')).rejects.toThrow('permission denied');
      await expect(get('bob:old', 'app/a')).rejects.toThrow('authentication failed');
      const passwd = ['--endpoints', url, ...root, 'user', 'passwd', 'bob', '--interactive=false'];
      execFileSync('etcdctl', passwd, { input: 'new\n' });
      expect(await get('bob:new', 'app/lock')).toBe('app/lock\nheld\n');
    });
  });

  it('can be written for a tenant that has no keys', async () => {
    await quorate('default', 'snapshot', file('empty.db'), '--format', 'etcd');
    expect(readFileSync(file('empty.db')).length % 512).toBe(32);
    await withRestored(file('empty.db'), async (url) => {
      expect((await call(url, 'kv/put', { key: base64('a') })).header.revision).toBe('2');
    });
  });
});

const everything = { key: base64('\0'), range_end: base64('\0') };
const leases = ['7', '9223372036854775807', '-5'];

interface Reply {
  readonly header: { readonly revision: string };
  readonly [field: string]: unknown;
}

async function call(url: string, path: string, request: object): Promise<Reply> {
  const init = { method: 'POST', body: JSON.stringify(request) };
  const response = await fetch(`${url}/v3/${path}`, init);
  if (!response.ok) throw new Error(`${path} failed: ${await response.text()}`);
  return (await response.json()) as Reply;
}

async function writeHistory(url: string, random: Random): Promise<void> {
  for (const ID of [...leases, '8']) await call(url, 'lease/grant', { ID, TTL: 3_600 });
  const randomKey = () => base64(`k\xff${random.integer(0, 80)}`);
  const put = (key: string, lease = random.pick(['0', '0', ...leases])) => {
    const value = random.bytes(random.pick([0, 10, 10, 300, 9_000])).toString('base64');
    return { request_put: { key, value, lease } };
  };
  const remove = (key: string) => ({ request_delete_range: { key } });
  const nested = (op: object) => ({ request_txn: { success: [op] } });
  const compactAt = random.integer(0, 250);
  for (let step = 0; step < 300; step += 1) {
    const key = randomKey();
    const success = random.pick([
      [put(key)],
      [put(key)],
      [put(key), put(base64('other'))],
      [remove(key)],
      [{ request_delete_range: { key: base64('k\xff3'), range_end: base64('k\xff4') } }],
      // etcd does not notice that these two overlap.
      [nested(put(key)), nested(remove(key))],
    ]);
    const { header } = await call(url, 'kv/txn', { success });
    if (step === compactAt) await call(url, 'kv/compaction', { revision: header.revision });
  }
  await call(url, 'kv/txn', { success: [put(randomKey(), '8')] });
  await call(url, 'lease/revoke', { ID: '8' });
}

async function hashOf(url: string) {
  const { stdout } = await execute('etcdctl', ['--endpoints', url, 'endpoint', 'hashkv', '-wjson']);
  const [{ HashKV }] = JSON.parse(stdout);
  return { hash: HashKV.hash as number, compactRevision: HashKV.compact_revision as number };
}

/** Returns the current keys, the keys of 10 revisions ago, and each lease with its keys. */
async function stateOf(url: string) {
  const { header, kvs } = await call(url, 'kv/range', everything);
  const revision = Number(header.revision);
  const past = await call(url, 'kv/range', { ...everything, revision: revision - 10 });
  const attached = [];
  for (const ID of leases) {
    const { grantedTTL, keys = [] } = await call(url, 'lease/timetolive', { ID, keys: true });
    attached.push({ grantedTTL, keys: (keys as string[]).toSorted() });
  }
  return { revision, kvs, past: past.kvs, attached };
}
