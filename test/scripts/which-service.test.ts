/**
 * scripts/examples/service.ts: an example uses a running Quorate, and rejects any other server at that URL.
 */

import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { exampleService } from '../../scripts/examples/service.ts';
import { createRouter } from '../support/router.ts';

// The address is not local, so the example does not start a server there.
const url = 'http://kv.test:2379';

beforeEach(() => {
  vi.stubEnv('KV_URL', url);
  vi.spyOn(console, 'log').mockImplementation(() => {});
});

afterEach(() => {
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
  vi.restoreAllMocks();
});

it.each(['true', 'false'])('uses a Quorate with OPEN_DEFAULT=%s', async (OPEN_DEFAULT) => {
  const app = createRouter();
  vi.stubGlobal('fetch', (at: string) => app.request(at, {}, { OPEN_DEFAULT }));
  expect((await exampleService()).url).toBe(url);
});

it('refuses an etcd', async () => {
  // etcd 3.4 returns 200 for any OPTIONS request.
  vi.stubGlobal('fetch', async (at: string, { method = 'GET' }: RequestInit) =>
    method === 'OPTIONS' || at === `${url}/version`
      ? new Response('{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}')
      : new Response('404 page not found\n', { status: 404 }),
  );
  await expect(exampleService()).rejects.toThrow(`${url} is not Quorate`);
});
