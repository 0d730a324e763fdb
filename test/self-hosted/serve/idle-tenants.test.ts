// @module-tag long
// @module-tag linux
/** Idle tenants use only disk space, and are loaded again on demand. */
import { readdirSync } from 'node:fs';
import { expect, it } from 'vitest';
import { withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const tenants = 20;
/** workerd evicts after 10 s, and may be late. */
const waitOptions = { timeout: waits.recovery, interval: 500 };

it('an idle tenant holds no file open, and keeps its data, watches and leases', async () => {
  await withServer({ members: 3, env: { EVICT_IDLE: 'true' } }, async ({ url, pid }) => {
    const openFileCount = () => readdirSync(`/proc/${pid}/fd`).length;
    const request = async (path: string, init: RequestInit = {}) => {
      const response = await fetch(`${url}/t/${path}`, init);
      return { status: response.status, text: await response.text() };
    };
    const put = (path: string, body: string) => request(path, { method: 'PUT', body });
    const initialCount = openFileCount();
    for (let at = 0; at < tenants; at += 1)
      expect(await put(`t${at}/v1/kv/a`, `of ${at}`)).toMatchObject({ status: 201 });
    expect(openFileCount()).toBeGreaterThan(initialCount + 3 * tenants);

    expect(await put('t1/v1/kv/leased?ttl=12s', 'x')).toMatchObject({ status: 201 });
    const watch = await fetch(`${url}/t/t2/v1/watch?key=a`, {
      headers: { accept: 'text/event-stream' },
    });
    const events = (watch.body as ReadableStream<Uint8Array>).getReader();

    await expect.poll(openFileCount, waitOptions).toBeLessThanOrEqual(initialCount + tenants);

    for (let at = 0; at < tenants; at += 1)
      expect(await request(`t${at}/v1/kv/a`)).toEqual({ status: 200, text: `of ${at}` });
    await expect.poll(() => request('t1/v1/kv/leased'), waitOptions).toMatchObject({ status: 404 });
    expect(await put('t2/v1/kv/a', 'news')).toMatchObject({ status: 200 });
    let received = '';
    while (!received.includes('"news"')) received += Buffer.from((await events.read()).value ?? []);
    await events.cancel();
  });
});
