// @module-tag long
/**
 * The current code opens the data that a released version stored, and writes to it (see
 * released/make*.ts).
 */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { kvNamespace } from '../../../client/entries/kv.ts';
import * as rateLimit from '../../../client/entries/rate-limit.ts';
import { connect, type LockHandle } from '../../../client/index.ts';
import { dayMs } from '../../../src/common/util/parse-time.ts';
import { Move } from '../../../src/transfer/move/copy.ts';
import { movingNamespace } from '../../../src/transfer/move/fallback.ts';
import { restoreSnapshot } from '../../support/backup.ts';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';
import { lastRelease, releasedText } from '../../support/released-worker.ts';
import { withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';
import {
  adapterLimits,
  backupKey,
  backupVariables,
  type Call,
  type Deployment,
  oldKeys,
  oldNamespace,
  quietRequests,
  type RebuiltNode,
  readOld,
  send,
  variables,
  writeFiles,
} from '../released/deployment.ts';
import { readRecording } from '../released/packed.ts';
import { workerAt } from '../released/worker-at.ts';

const released = join(import.meta.dirname, '..', 'released');
/** The number of puts of app/counter that the released service had acknowledged when it stopped. */
const acknowledged = 22;

/** The releases whose recordings have backups. The earlier ones have only a data directory and a snapshot. */
const releases = [
  '0.5.0',
  '0.6.0',
  '0.7.0',
  '0.8.0',
  '0.8.1',
  '0.9.0',
  '0.10.0',
  '0.11.0',
  '0.12.0',
  '0.13.0',
];

/** Like `it.each`, but leaves the older releases to the nightly run. */
const withEach =
  (versions: readonly string[]) => (name: string, test: (version: string) => Promise<void>) => {
    for (const version of versions)
      it(name.replace('%s', version), { tags: version === lastRelease ? [] : ['nightly'] }, () =>
        test(version),
      );
  };

const fitsHistory = { storage: { history: 'fit' } };

let dataDir: string;

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), 'quorate-released-'));
});

afterEach(() => rmSync(dataDir, { recursive: true, force: true }));

function unpack(name: string, directory: string): string {
  const file = join(directory, name);
  writeFileSync(file, readRecording(name));
  return file;
}

/** A cursor is opaque, so a response only has to have one where the release had one. */
const readDeployment = (version: string): Deployment =>
  JSON.parse(releasedText(`deployment-${version}.json`), (name, value) =>
    name === 'next_cursor' && typeof value === 'string' ? expect.any(String) : value,
  );

function unpackDeployment(version: string): Deployment {
  const deployment = readDeployment(version);
  writeFiles(deployment.files, dataDir);
  return deployment;
}

function callsTo(url: string, waitMs: number = waits.recovery) {
  const request = async (...call: Call) => {
    const response = await send(url, call);
    return { status: response.status, body: await response.json() };
  };
  // Only a request that returns 503 or 504 is repeated, so a wrong value always fails the test.
  const read = (...call: Call) =>
    vi.waitUntil(async () => {
      const response = await request(...call);
      return response.status < 503 && response;
    }, waitMs);
  return { request, read };
}

const base64 = (text: string): string => Buffer.from(text).toString('base64');
const textOf = (encoded: string): string => Buffer.from(encoded, 'base64').toString();

interface Body {
  readonly token: string;
  readonly kvs?: readonly { key: string; value: string; mod_revision: string }[];
  readonly members: readonly { peerURLs: readonly string[] }[];
  readonly TTL: string;
  readonly keys: readonly string[];
}

class Client {
  private readonly url: string;
  private token = '';

  constructor(url: string) {
    this.url = url;
  }

  async call(rpc: string, body: object): Promise<{ status: number; body: Body }> {
    const headers: Record<string, string> = this.token ? { authorization: this.token } : {};
    const init = { method: 'POST', headers, body: JSON.stringify(body) };
    const response = await fetch(`${this.url}/v3/${rpc}`, init);
    return { status: response.status, body: (await response.json()) as Body };
  }

  async login(name: string): Promise<void> {
    this.token = '';
    const { body } = await this.call('auth/authenticate', { name, password: `${name}pw` });
    this.token = body.token;
  }

  /** Time and author of the changes of a key, the oldest first. */
  async history(key: string): Promise<readonly { time: string | null; who: string | null }[]> {
    const path = `/v1/changes?order=asc&key=${key}`;
    const response = await fetch(`${this.url}${path}`, {
      headers: { authorization: `Bearer ${this.token}` },
    });
    return ((await response.json()) as { changes: [] }).changes;
  }

  async put(key: string, value: string): Promise<number> {
    return (await this.call('kv/put', { key: base64(key), value: base64(value) })).status;
  }

  /** Returns `key=value` for each key under app/, at a revision if one is given. */
  async keys(revision = 0): Promise<string[]> {
    const range = { key: base64('app/'), range_end: base64('app0'), revision };
    const { status, body } = await this.call('kv/range', range);
    if (status !== 200) throw new Error(`range at ${revision}: ${JSON.stringify(body)}`);
    return (body.kvs ?? []).map(({ key, value }) => `${textOf(key)}=${textOf(value)}`);
  }
}

it('a store of the first release is read back in full, and accepts writes', async () => {
  const objects = join(dataDir, 'objects', 'quorate-raft-node');
  mkdirSync(objects, { recursive: true });
  const databases = readdirSync(released).filter((name) => name.endsWith('.sqlite.gz'));
  for (const name of databases) unpack(name.slice(0, -'.gz'.length), objects);

  await withServer({ dataDir }, async ({ url }) => {
    const client = new Client(url);
    await expect(client.keys()).rejects.toThrow();
    await client.login('reader');
    const kept = ['app/config=three', 'app/leased=kept', 'app/txn/a=a', 'app/txn/b=b'];
    expect(await client.keys(8)).toEqual(kept);
    expect(await client.keys(9)).toContain('app/expiring=ends');
    expect(await client.keys(4)).toEqual(['app/config=three']);
    await expect(client.keys(2)).rejects.toThrow('compacted');
    expect(await client.put('app/config', 'four')).toBe(403);

    await client.login('root');
    const counter = (await client.keys()).find((one) => one.startsWith('app/counter='));
    expect(Number(counter?.split('=')[1])).toBeGreaterThanOrEqual(acknowledged);
    const lease = (await client.call('lease/timetolive', { ID: 7, keys: true })).body;
    expect(Number(lease.TTL)).toBeGreaterThan(8_000_000_000);
    expect(lease.keys.map(textOf)).toEqual(['app/leased']);
    const { members } = (await client.call('cluster/member/list', {})).body;
    expect(members).toHaveLength(3);
    expect(members.flatMap(({ peerURLs }) => peerURLs)).toContain('http://first.example:2380');

    const timeless = { time: null, who: null };
    expect(await client.history('app/config')).toMatchObject([timeless, timeless]);
    expect(await client.put('app/config', 'four')).toBe(200);
    expect(await client.history('app/config')).toMatchObject([
      ...[timeless, timeless],
      { time: expect.stringMatching(/Z$/), who: 'user:root' },
    ]);
    while ((await client.keys()).includes('app/expiring=ends')) await sleep(200);
    expect(await client.keys()).toContain('app/config=four');
    expect((await client.call('lease/revoke', { ID: 7 })).status).toBe(200);
    expect(await client.keys()).not.toContain('app/leased=kept');
  });
});

it('a backup of the first release is restored as a tenant', async () => {
  const file = unpack('backup', dataDir);
  await withServer({}, async ({ url }) => {
    const restored = await restoreSnapshot(`${url}/t/copy`, file);
    expect(restored).toMatchObject({ status: 201, body: { voters: [1, 2, 3] } });
    const client = new Client(`${url}/t/copy`);
    await client.login('root');
    expect(await client.keys()).toEqual([
      'app/config=three',
      'app/leased=kept',
      'app/txn/a=a',
      'app/txn/b=b',
    ]);
    expect(await client.put('app/config', 'four')).toBe(200);
  });
});

it.each(['0.1.0-early', '0.1.0', '0.2.0', '0.3.0', '0.4.0', ...releases])(
  'the data directory and a snapshot of %s give the same responses, and accept writes',
  async (version) => {
    const { snapshot, reads } = unpackDeployment(version);
    await withServer({ dataDir, env: variables, watchesDisk: true }, async ({ url }) => {
      const { request, read } = callsTo(url);
      for (const { call, ...response } of reads)
        expect(await read(...call), call[1]).toMatchObject(response);
      if (reads.some(({ call }) => call[1].startsWith('/t/audited/')))
        expect((await read('GET', '/t/audited/v1/overview')).body).toMatchObject(fitsHistory);

      const restored = await fetch(`${url}/t/copy/v1/restore`, {
        method: 'POST',
        headers: { authorization: `Bearer ${variables.API_TOKEN}` },
        body: Buffer.from(snapshot, 'base64'),
      });
      expect(restored.status, await restored.text()).toBe(201);
      for (const { call, ...response } of reads) {
        const [method, path, body] = call;
        if (path.startsWith('/t/acme/'))
          expect(await read(method, path.replace('acme', 'copy'), body), path).toMatchObject(
            response,
          );
      }

      const expectSuccess = async (...call: Call) =>
        expect(await request(...call), call[1]).toMatchObject({ status: 200 });
      await expectSuccess('PATCH', '/admin/tenants/paused', { state: 'active' });
      await expectSuccess('GET', '/t/paused/v1/kv/owner');
      for (const tenant of ['/t/acme', '/t/copy']) {
        await expectSuccess('POST', `${tenant}/v1/touch/session?timeout=30s`, { ttl: '1h' });
        await expectSuccess('POST', `${tenant}/v3/lease/revoke`, { ID: 7 });
        expect(await read('GET', `${tenant}/v1/kv/leased`)).toMatchObject({ status: 404 });
        await expectSuccess('POST', `${tenant}/v3/auth/user/add`, { name: 'root', password: 'pw' });
        await expectSuccess('POST', `${tenant}/v3/auth/user/grant`, { user: 'root', role: 'root' });
        await expectSuccess('POST', `${tenant}/v3/auth/enable`, {});
        await expectSuccess('POST', `${tenant}/v3/auth/authenticate`, {
          name: 'ann',
          password: 'annpw',
        });
      }
    });
  },
);

withEach(['0.4.0', ...releases])(
  'the adapters continue with the metadata and the limits that %s stored',
  async (version) => {
    unpackDeployment(version);
    await withServer({ dataDir, env: variables }, async ({ url }) => {
      const db = connect(`${url}/t/adapters`, { token: variables.API_TOKEN });
      expect((await kvNamespace(db, { prefix: 'kv/' }).list()).keys).toEqual([
        { name: 'expiring', metadata: [1, 2], expiration: expect.any(Number) },
        { name: 'lasting', metadata: { owner: 'Zoë' } },
      ]);
      const limits = adapterLimits(rateLimit);
      const limiter = rateLimit.rateLimiter(db, { limits, timeout: '30s' });
      expect((await limiter.consume('ann')).limits).toMatchObject({
        fixed: { remaining: 6 },
        sliding: { remaining: 6 },
        bucket: { remaining: 1 },
      });
    });
  },
);

/** Stored responses expire after a day, so their tests need `workerAt`. The header `store-id` opens a store by its ID. */
const storeService = `
  import service, { RaftNode as Member } from './src/index.ts';
  import { openStore } from './src/worker.ts';
  const router = {
    fetch(request, env, ctx) {
      const id = request.headers.get('store-id');
      return id ? openStore(env, { id }).fetch('http://store' + request.url) : service.fetch(request, env, ctx);
    },
  };`;

withEach(releases)(
  'fenced writes that %s accepted or refused return their stored responses',
  async (version) => {
    const { writes, recordedAtMs } = unpackDeployment(version);
    expect(writes).toHaveLength(10);
    const worker = () => workerAt(recordedAtMs, storeService);
    await withServer({ dataDir, env: variables, worker }, async ({ url }) => {
      const { read } = callsTo(url);
      for (const { call, ...response } of writes)
        expect(await read(...call), JSON.stringify(call)).toMatchObject(response);
      expect((await read('GET', '/t/locks/v1/kv/paid')).body).toMatchObject({ value: '11' });
    });
  },
);

withEach(releases)(
  'a lock of %s passes to its waiters in their order, and fences each former holder',
  async (version) => {
    unpackDeployment(version);
    await withServer({ dataDir, env: variables }, async ({ url }) => {
      const { request, read } = callsTo(`${url}/t/locks`);
      for (const owner of ['ann', 'bob', 'eve']) {
        const { body } = await read('GET', '/v1/locks/job');
        expect(body).toMatchObject({ held: true, owner });
        const { token } = body as { token: number };
        const put = () =>
          request('PUT', `/v1/kv/${owner}`, 1, null, { 'kv-fence': `job=${token}` });
        expect(await put()).toMatchObject({ status: 201 });
        await request('DELETE', '/v1/locks/job', null, null, { 'if-match': `"${token}"` });
        expect(await put()).toMatchObject({ status: 412, body: { code: 'fenced-out' } });
      }
      expect((await read('GET', '/v1/locks/job')).body).toMatchObject({ held: false });
    });
  },
);

withEach(releases)(
  'a move from Workers KV that %s began can be finished, and one that it ended stays ended',
  async (version) => {
    unpackDeployment(version);
    await withServer({ dataDir, env: variables }, async ({ url }) => {
      const db = connect(`${url}/t/moves`, { token: variables.API_TOKEN });
      const valuesAt = (prefix: string, old: typeof oldNamespace) =>
        Promise.all(oldKeys.map(({ name }) => movingNamespace({ db, prefix, old }).get(name)));
      const expected = ['old copied', null, 'new', 'old uncopied'];
      expect(await db.get('running/uncopied')).toBeNull();
      expect(await valuesAt('running/', oldNamespace)).toEqual(expected);

      const move = new Move(db, 'running/', readOld);
      for (const pass of ['copy', 'verify'] as const) await move.run(pass, oldKeys, () => {});
      await move.end();
      await move.removeMarkers();
      const removed = () => expect.unreachable('the old namespace was read after the move');
      for (const prefix of ['running/', 'ended/'])
        expect(await valuesAt(prefix, removed)).toEqual(expected);
    });
  },
);

withEach(releases)(
  'an empty deployment is restored from the scheduled backups of %s',
  async (version) => {
    const { backups, reads } = readDeployment(version);
    writeFiles(backups, dataDir);
    const env = { ...variables, ...backupVariables(dataDir) };
    // workerd reads secrets from the environment that it inherits.
    vi.stubEnv('BACKUP_SECRET', env.BACKUP_SECRET);
    onTestFinished(() => void vi.unstubAllEnvs());
    await withServer({ env }, async ({ url }) => {
      const { request, read } = callsTo(url, waits.job);
      expect(await request('POST', '/admin/restore', {})).toMatchObject({ status: 202 });
      // Tenants return 503 until they are restored.
      const lists = /^\/t\/(default|implicit|archive|adapters|crowded)\/v1\/kv\?prefix=$/;
      const expected = reads.filter(({ call }) => lists.test(call[1]));
      expect(expected).toHaveLength(5);
      for (const { call, body } of expected) {
        const restored = { ...body, revision: expect.any(Number) };
        expect((await read(...call)).body, call[1]).toMatchObject(restored);
      }
      for (const { call, status } of reads.filter(({ call }) => call[3]))
        expect(await read(...call), call[1]).toMatchObject({ status });
      await read('GET', '/t/audited/v1/kv?prefix=');
      expect((await read('GET', '/t/audited/v1/overview')).body).toMatchObject(fitsHistory);
      expect(await read('GET', '/admin/tenants/purged')).toMatchObject({ status: 404 });
    });
  },
);

withEach(releases.slice(6))(
  'an empty deployment is restored from the encrypted backups of %s',
  async (version) => {
    const { encryptedBackups = {}, reads } = readDeployment(version);
    const contents = Object.values(encryptedBackups).map(textOf).join();
    expect(contents).not.toContain('sessions/kept');
    writeFiles(encryptedBackups, dataDir);
    const env = { ...variables, ...backupVariables(dataDir), QUORATE_BACKUP_KEYS: backupKey };
    vi.stubEnv('BACKUP_SECRET', env.BACKUP_SECRET);
    vi.stubEnv('QUORATE_BACKUP_KEYS', backupKey);
    onTestFinished(() => void vi.unstubAllEnvs());
    await withServer({ env }, async ({ url }) => {
      const { request, read } = callsTo(url, waits.job);
      expect(await request('POST', '/admin/restore', {})).toMatchObject({ status: 202 });
      const lists = /^\/t\/(default|archive|crowded|bank|unsaved)\/v1\/kv\?prefix=$/;
      const expected = reads.filter(({ call }) => lists.test(call[1]));
      expect(expected).toHaveLength(5);
      for (const { call, body } of expected) {
        const restored = { ...body, revision: expect.any(Number) };
        expect((await read(...call)).body, call[1]).toMatchObject(restored);
      }
      expect(await read('GET', '/t/acme/v1/kv/encrypted')).toMatchObject({ body: { value: '1' } });
      for (const { call, status } of reads.filter(({ call }) => call[3]))
        expect(await read(...call), call[1]).toMatchObject({ status });
    });
  },
);

withEach(releases.slice(2))(
  'the commits of %s return their stored responses, and its usage is still counted',
  async (version) => {
    const { commits, usage, recordedAtMs } = unpackDeployment(version);
    expect(commits).toHaveLength(releases.indexOf(version) < releases.indexOf('0.12.0') ? 45 : 46);
    const worker = () => workerAt(recordedAtMs, storeService);
    await withServer({ dataDir, env: variables, worker }, async ({ url }) => {
      const { read } = callsTo(url);
      const list = () => read('GET', '/t/bank/v1/kv?prefix=');
      const before = await list();
      for (const { call, ...response } of commits)
        expect(await read(...call), JSON.stringify(call)).toMatchObject(response);
      expect(await list()).toEqual(before);

      const addedTo = async ({ id, day, requests }: Deployment['usage'][number]) => {
        const { body } = await read(
          'GET',
          `/admin/usage?id=${id}&from=${day}&to=${day}&fresh=true`,
        );
        return Number((body as { items: typeof usage }).items[0]?.requests) - requests;
      };
      for (const item of usage) expect(await addedTo(item), item.id).toBeGreaterThanOrEqual(0);
      const bank = usage.find(({ id }) => id === 'bank') ?? expect.unreachable();
      await expect.poll(() => addedTo(bank), { timeout: waits.job }).toBeGreaterThan(0);
      // The recorded requests must not be counted again.
      expect(await addedTo(bank)).toBeLessThan(bank.requests);
    });
  },
);

withEach(releases.slice(3))(
  'the former IDs, the unfinished erasure and the unsent daily report of %s take effect',
  async (version) => {
    const { backups, formerIds, usage, recordedAtMs } = unpackDeployment(version);
    const backupDir = mkdtempSync(join(tmpdir(), 'quorate-released-backups-'));
    onTestFinished(() => rmSync(backupDir, { recursive: true }));
    writeFiles(backups, backupDir);
    const erasable = () =>
      readdirSync(join(backupDir, 'erased')).filter((name) => name.endsWith('.snapshot'));
    expect(erasable()).not.toEqual([]);
    expect(formerIds).toEqual(['replaced', expect.stringMatching(/^_/)]);
    expect(usage.find(({ id }) => id === 'quiet')?.requests ?? 0).toBeLessThan(quietRequests);

    const env = { ...variables, BACKUP_TO: backupDir, USAGE_REPORTS: 'daily' };
    const worker = () => workerAt(recordedAtMs + 2 * dayMs, storeService);
    await withServer({ dataDir, env, worker }, async ({ url }) => {
      const { read } = callsTo(url);
      for (const id of formerIds)
        expect(await read('GET', '/v1/kv/owner', null, null, { 'store-id': id })).toEqual({
          status: 200,
          body: 'successor',
        });

      // The recorded alarm follows the real clock, so a request has to wake the tenant.
      await read('GET', '/t/quiet/v1/kv?prefix=');
      const day = new Date(recordedAtMs).toISOString().slice(0, 10);
      await expect
        .poll(() => read('GET', `/admin/usage?id=quiet&from=${day}&to=${day}`), {
          timeout: waits.job,
        })
        .toMatchObject({ body: { items: [{ requests: quietRequests }] } });

      await expect.poll(erasable, { timeout: waits.job }).toEqual([]);
      expect(await read('GET', '/t/erased/v1/kv/owner')).toMatchObject({ status: 404 });
    });
  },
);

withEach(releases.slice(1))(
  'the results, a claim and a lock handle that %s stored still work',
  async (version) => {
    const { handle } = unpackDeployment(version);
    await withServer({ dataDir, env: variables }, async ({ url }) => {
      const db = connect(`${url}/t/jobs`, { token: variables.API_TOKEN, timeout: '30s' });
      const recall = (key: string) =>
        db.remember(key, () => expect.unreachable('the work ran again'));
      expect(await Promise.all(['kept', 'expiring', 'empty'].map(recall))).toEqual([
        { user: 'Zoë', at: '1970-01-01T00:00:00.000Z' },
        7,
        undefined,
      ]);
      let isDeleted = false;
      const waiting = db.remember('claimed', () => isDeleted);
      await sleep(500);
      isDeleted = true;
      await db.delete('claimed');
      expect(await waiting).toBe(true);

      const lock = db.heldLock(handle as LockHandle);
      await lock.renew();
      await lock.put('report-done', '');
      await lock.release();
      await expect(lock.put('late', '')).rejects.toMatchObject({ code: 'fenced-out' });
      expect(await db.locks()).toEqual([]);
    });
  },
);

withEach(releases.slice(1))(
  'a cluster that %s rebuilt keeps its keys, tokens and locks, and is not rebuilt again',
  async (version) => {
    const { files, token, lockToken }: RebuiltNode = JSON.parse(
      releasedText(`cluster-${version}.json`),
    );
    writeFiles(files, dataDir);
    const peerUrl = `http://127.0.0.1:${await freePort()}`;
    const args = [
      ...['--name', 'c', '--data-dir', dataDir, '--force-new-cluster'],
      ...['--listen-client-http-urls', 'http://127.0.0.1:0'],
      ...['--initial-cluster', `c=${peerUrl}`, '--listen-peer-urls', peerUrl],
    ];
    const node = Program.start('scripts/serve.ts', {
      args,
      env: { API_TOKEN: variables.API_TOKEN },
    });
    try {
      const url = await node.waitForOutput(/listening on (\S+)/);
      await node.waitForOutput(/already started with it/);
      const { request, read } = callsTo(url);
      expect((await read('GET', '/v1/kv?prefix=', null, token)).body).toMatchObject({
        items: [{ key: 'after' }, { key: 'before' }, { key: expect.stringMatching(/^job\//) }],
      });
      const fence = { 'kv-fence': `job=${lockToken}` };
      expect(await request('PUT', '/v1/kv/late', 1, token, fence)).toMatchObject({ status: 201 });
      expect(await read('PUT', '/admin/tenants/new', {})).toMatchObject({ status: 201 });
    } finally {
      await node.stop('SIGTERM');
    }
  },
);
