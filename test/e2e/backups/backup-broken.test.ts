// @module-tag nightly
/** Interrupted snapshot downloads and uploads: the client disconnects, or the service is killed. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { type ClientRequest, get, request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { restoreSnapshot, takeSnapshot } from '../../support/backup.ts';
import { Gateway } from '../../support/gateway.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const value = 'x'.repeat(500_000);
const keys = 60;

const directory = mkdtempSync(join(tmpdir(), 'quorate-backup-'));
/** The snapshot of a 30 MB tenant, which is larger than the socket buffers. */
const file = join(directory, 'a.snapshot');
let server: Server;
let gateway: Gateway;

beforeAll(async () => {
  server = await startServer({ members: 3 });
  gateway = new Gateway(server.url);
  for (let n = 0; n < keys; n += 1)
    expect(await gateway.put(`k${n}`, `${n} ${value}`)).toMatchObject({ acknowledged: true });
  await takeSnapshot(server.url, file);
});
afterAll(async () => {
  gateway.close();
  await server.stop();
  rmSync(directory, { recursive: true, force: true });
});

/** Reads the first chunk and then pauses. Rejects if the service refuses the request. */
function beginReading(url: string): Promise<ClientRequest> {
  return new Promise((resolve, reject) => {
    const reading = get(`${url}/v1/snapshot`, (response) => {
      response.on('error', () => {});
      response.once('data', () => {
        response.pause();
        if (response.statusCode === 200) return resolve(reading);
        reading.destroy();
        reject(new Error(`status ${response.statusCode}`));
      });
    });
    reading.on('error', reject);
  });
}

/** Sends only the fraction `share` of the file. */
async function beginRestoring(url: string, share: number): Promise<ClientRequest> {
  const bytes = readFileSync(file);
  const headers = { 'content-length': String(bytes.length) };
  const sending = request(`${url}/v1/restore`, { method: 'POST', headers });
  sending.on('error', () => {});
  await new Promise((resolve) =>
    sending.write(bytes.subarray(0, Math.floor(share * bytes.length)), resolve),
  );
  await sleep(500);
  return sending;
}

async function isInitialized(gateway: Gateway): Promise<boolean> {
  return (await gateway.status()).members.some(({ born }) => born);
}

it('clients that stop reading and disconnect do not block later snapshots', async () => {
  // The service takes a while to notice the disconnects.
  const waitOptions = { timeout: waits.recovery, interval: 250 };
  for (let round = 0; round < 3; round += 1) {
    const readers = await Promise.all(
      [1, 2, 3, 4].map(() => vi.waitFor(() => beginReading(server.url), waitOptions)),
    );
    const fifth = await gateway.send('GET', '/v1/snapshot');
    expect(fifth.status).toBe(503);
    for (const reader of readers) reader.destroy();
  }
  await vi.waitFor(() => takeSnapshot(server.url, file), waitOptions);
});

it('an aborted restore creates no tenant and does not block the next restore', async () => {
  const copy = new Gateway(server.url, 'copy');
  for (const share of [0, 0.1, 0.9]) {
    const sending = await beginRestoring(`${server.url}/t/copy`, share);
    sending.destroy();
    await sleep(500);
    expect(await isInitialized(copy)).toBe(false);
  }
  expect(await restoreSnapshot(`${server.url}/t/copy`, file)).toMatchObject({ status: 201 });
  expect((await copy.range({ key: 'k59' })).kvs[0]?.value.toString()).toBe(`59 ${value}`);
  copy.close();
});

it('killing the service during a restore leaves no partial tenant', async () => {
  const half = new Gateway(server.url, 'half');
  const sending = await beginRestoring(`${server.url}/t/half`, 0.7);
  await server.kill9();
  sending.destroy();
  await server.restart();
  expect(await isInitialized(half)).toBe(false);
  // The first request creates the tenant, which is empty here.
  expect((await half.range({ key: 'k1' })).kvs).toEqual([]);
  const repeated = await restoreSnapshot(`${server.url}/t/half`, file);
  expect(repeated).toMatchObject({ status: 201, body: { voters: [1, 2, 3] } });
  expect((await half.range({ key: 'k59' })).kvs[0]?.value.toString()).toBe(`59 ${value}`);
  expect(await restoreSnapshot(`${server.url}/t/half`, file)).toMatchObject({ status: 409 });
  half.close();
});
