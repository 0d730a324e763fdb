// @module-tag nightly
/**
 * Follows docs/operate/managing-nodes.md on three nodes under load, with `quorate serve` of the last release and of
 * this version. rolling-deploy.test.ts mixes the versions more cheaply, within one process.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { expect, it, onTestFinished, vi } from 'vitest';
import { type Client, connect } from '../../../client/index.ts';
import { freePort } from '../../support/free-port.ts';
import { NodesLoad } from '../../support/nodes-load.ts';
import { Program } from '../../support/program.ts';
import { installReleasedCli } from '../../support/released-cli.ts';
import { releasedClient } from '../../support/released-client.ts';
import { waits } from '../../support/waits.ts';

type Version = 'released' | 'present';

const token = 'secret';
const clientOptions = { token, tenant: 'app', timeout: '80s', breaker: false } as const;
const options = { timeout: 5 * waits.job };
/** Outlasts the test, so that only a fault of the service can end a lock. */
const ttl = '1h';

const freeUrl = async () => `http://127.0.0.1:${await freePort()}`;

async function startReleasedCluster() {
  const common = { API_TOKEN: token, OPEN_DEFAULT: 'true' };
  const directory = mkdtempSync(join(tmpdir(), 'quorate-upgrade-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const cli = await installReleasedCli(directory);
  const peers = `a=${await freeUrl()},b=${await freeUrl()},c=${await freeUrl()}`;

  async function startNode(name: string) {
    const url = await freeUrl();
    const flags = [
      ...['--name', name, '--data-dir', join(directory, name), '--initial-cluster', peers],
      ...['--listen-client-urls', url, '--listen-client-http-urls', await freeUrl()],
    ];
    let program: Program;
    async function start(version: Version, more = {}) {
      const env = { ...common, ...more };
      program =
        version === 'released'
          ? Program.start(cli, { args: ['serve', ...flags], env })
          : Program.start('scripts/serve.ts', { args: flags, env });
      await program.waitForOutput(/listening on/);
    }
    async function stop(signal: NodeJS.Signals) {
      const status = await program.stop(signal);
      console.log(`The log of ${name}:\n${program.printed().slice(-2_000)}`);
      return status;
    }
    /** Operators upgrade the CLI last. */
    const quorate = (...args: string[]) =>
      promisify(execFile)(process.execPath, [cli, ...args, '--server', url], {
        env: { ...process.env, QUORATE_TOKEN: token },
      });
    onTestFinished(async () => void (await stop('SIGTERM')));
    await start('released');
    const untilSafe = () => quorate('status', '--wait', '--timeout', `${waits.job}ms`);
    return { url, start, stop, quorate, untilSafe };
  }

  const nodes = await Promise.all([startNode('a'), startNode('b'), startNode('c')]);
  await vi.waitFor(() => nodes[0].quorate('tenants', 'create', 'app'), waits.job);
  return nodes;
}

/** Holds a lock while `waiter` queues for it, and writes a new key under it again and again. */
async function holdAndWrite(name: string, holder: Client, waiter: Client) {
  const written: Record<string, number> = {};
  const stopped = new AbortController();
  const ended = new AbortController();
  onTestFinished(() => ended.abort());
  const { signal } = ended;
  const holding = holder.withLock(
    name,
    async (lock) => {
      for (let n = 0; !stopped.signal.aborted; n += 1) {
        const key = `by-${name}/${n}`;
        written[key] = (await lock.put(key, '', { once: true, signal })).revision;
        await sleep(100);
      }
      return lock;
    },
    { ttl, signal },
  );
  const count = () => Object.keys(written).length;
  const untilWritten = (before = count()) =>
    Promise.race([holding, vi.waitUntil(() => count() > before + 1, waits.job)]);
  await untilWritten();
  const waiting = waiter.withLock(name, () => waiter.list({ prefix: `by-${name}/` }), {
    ttl,
    signal,
  });
  // `finish` reports the error.
  waiting.catch(() => {});
  await expect.poll(() => holder.locks({ prefix: name })).toMatchObject([{ waiting: 1 }]);

  async function finish() {
    stopped.abort();
    const [lock, { items }] = await Promise.all([holding, waiting]);
    expect(Object.fromEntries(items.map(({ key, revision }) => [key, revision]))).toEqual(written);
    expect(items.filter(({ version }) => version > 1)).toEqual([]);
    await expect(lock.put('late', '')).rejects.toMatchObject({ code: 'fenced-out' });
  }
  return { untilWritten, finish };
}

/** Each client sells numbered tickets in two loops, so that their transactions conflict. */
function sellTickets(clients: readonly Client[]) {
  const sold: Record<string, string> = {};
  let conflicts = 0;
  const stopped = new AbortController();
  onTestFinished(() => stopped.abort());
  async function keepSelling(client: Client) {
    for (; !stopped.signal.aborted; await sleep(100)) {
      const buyer = crypto.randomUUID();
      let runs = 0;
      const key = await client.transaction(async (tx) => {
        if (++runs > 1) conflicts += 1;
        const number = Number((await tx.get('sold'))?.value ?? 0) + 1;
        tx.put('sold', number);
        tx.put(`tickets/${number}`, buyer);
        return `tickets/${number}`;
      });
      expect(sold).not.toHaveProperty([key]);
      sold[key] = buyer;
    }
  }
  const selling = Promise.all([...clients, ...clients].map(keepSelling));
  // `untilWritten` and `finish` report the error.
  selling.catch(() => {});
  const count = () => Object.keys(sold).length;
  const untilWritten = (before = count()) =>
    Promise.race([selling, vi.waitUntil(() => count() > before + 4, waits.job)]);

  async function finish() {
    stopped.abort();
    await selling;
    const stored: Record<string, string> = {};
    const [db] = clients as [Client];
    for await (const item of db.list({ prefix: 'tickets/' })) stored[item.key] = item.text();
    expect(stored).toEqual(sold);
    expect((await db.get('sold'))?.value).toBe(String(count()));
    expect(conflicts).toBeGreaterThan(0);
    console.log(`${count()} tickets were sold, after ${conflicts} conflicts`);
  }
  return { untilWritten, finish };
}

async function startClients(urls: string[]) {
  const [db, old] = [connect(urls, clientOptions), releasedClient().connect(urls, clientOptions)];
  const load = new NodesLoad(urls, 100);
  onTestFinished(() => load.stop());
  const locks = [
    await holdAndWrite('locks/old', old, db),
    await holdAndWrite('locks/new', db, old),
  ];
  const all = [load, ...locks, sellTickets([db, old])];
  return {
    db,
    old,
    untilWritten: () => Promise.all(all.map((one) => one.untilWritten())),
    finish: () => Promise.all(all.map((one) => one.finish())),
  };
}

it(
  'an upgrade from the last release and a rollback, node by node, keep every write and lock',
  options,
  async () => {
    const nodes = await startReleasedCluster();
    const { db, old, untilWritten, finish } = await startClients(nodes.map(({ url }) => url));
    async function installOnEach(version: Version) {
      for (const node of nodes) {
        await node.untilSafe();
        expect(await node.stop('SIGTERM')).toBe(0);
        await untilWritten();
        await node.start(version);
      }
      await nodes[0].untilSafe();
      await untilWritten();
    }

    await installOnEach('present');
    const later = await holdAndWrite('locks/later', db, old);
    const manual = db.heldLock(await db.acquireLock('locks/manual', { ttl }));
    await db.remember('result', () => 'first');
    await installOnEach('released');

    await Promise.all([finish(), later.finish()]);
    expect(await db.remember('result', () => 'second')).toBe('first');
    await manual.renew();
    await manual.release();
    expect(await old.locks()).toEqual([]);
  },
);

it('a rollback keeps every write after a node and a lock holder have died', options, async () => {
  const [a, b, c] = await startReleasedCluster();
  const { db, old, untilWritten, finish } = await startClients([a.url, b.url, c.url]);
  for (const node of [a, b]) {
    await node.untilSafe();
    await node.stop('SIGTERM');
    await node.start('present');
  }
  await c.untilSafe();
  // Only the upgraded nodes get these writes, and only one of them survives.
  await c.stop('SIGTERM');
  await untilWritten();
  const abandoned = await connect(b.url, clientOptions).acquireLock('locks/abandoned', {
    ttl: '15s',
  });
  await Promise.all([a.stop('SIGKILL'), b.stop('SIGKILL')]);
  await Promise.all([b.start('released'), c.start('released')]);

  await untilWritten();
  expect(await old.withLock('locks/abandoned', (lock) => lock.token)).toBeGreaterThan(
    abandoned.token,
  );
  await expect(db.heldLock(abandoned).put('late', '')).rejects.toMatchObject({
    code: 'fenced-out',
  });
  await finish();
  expect((await c.quorate('status')).stdout).toContain('Do not stop a node: no response from a');
});
