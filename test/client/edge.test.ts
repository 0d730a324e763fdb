/** Clients behind Cloudflare's edge, which replaces the body of a 504 and may normalize paths. */
import { execFile } from 'node:child_process';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { connect } from '../../client/index.ts';
import { Upstream } from '../../etcd/node/bridge/upstream/upstream.ts';
import { keyFromPath } from '../../src/router/rest/keys/key.ts';
import { testCallContext } from '../support/call-context.ts';
import { type StubService, startStubService } from '../support/stub-service.ts';
import { fakeService, json, problem } from './fake.ts';

describe.each([
  ['text/html', '<!DOCTYPE html><title>504: Gateway time-out</title>'],
  ['text/plain', 'error code: 504'],
  ['application/problem+json', '{"status":504,"detail":"Gateway time-out","retryable":true}'],
])('a 504 whose body was replaced by %s', (type, page) => {
  let edge: StubService;
  let requests = 0;
  beforeAll(async () => {
    edge = await startStubService();
    edge.handler = (response) => {
      requests += 1;
      response.writeHead(504, { 'content-type': type }).end(page);
    };
  });
  afterAll(() => edge.stop());

  test('leaves the outcome of a write without `once` unknown, and it is not retried', async () => {
    const before = requests;
    await expect(connect(edge.url).put('a', '1', { once: false })).rejects.toMatchObject({
      code: 'commit-timeout',
      status: 504,
      outcome: 'unknown',
      retryable: false,
      message: expect.stringContaining('the write may have taken effect'),
    });
    expect(requests - before).toBe(1);
  });

  test('is retried for a read, and for a write with an idempotency key', async () => {
    const replaced = () => new Response(page, { status: 504 });
    const written = fakeService([replaced, json({ revision: 8, created: false })]);
    expect(await written.db.put('a', '1', { once: true })).toMatchObject({ revision: 8 });
    const read = fakeService([replaced, problem(404, 'key-not-found')]);
    expect(await read.db.get('a')).toBeNull();
  });

  test('becomes the same gRPC error at the bridge as the original', async () => {
    const upstream = new Upstream({ url: edge.url, tenant: null, token: null });
    await expect(
      upstream.call('kv/put', new Uint8Array(), testCallContext()),
    ).rejects.toMatchObject({
      code: 4,
      message: 'context deadline exceeded',
    });
    await upstream.close();
  });

  test.runIf(type === 'text/html')(
    'makes `quorate put` exit with 5',
    { tags: 'long' },
    async () => {
      const args = ['test/support/quorate.ts', 'put', 'a', '1', '--no-once', '--server', edge.url];
      const exit = await new Promise((resolve) =>
        execFile(process.execPath, args, (error, _, stderr) => resolve([error?.code, stderr])),
      );
      expect(exit).toEqual([5, expect.stringContaining('the write may have taken effect')]);
    },
  );
});

/** URL normalization of the type "Cloudflare", which includes that of RFC 3986. */
function normalized(path: string): string {
  const decoded = path.replace(/%[0-9a-f]{2}/gi, (escaped) => {
    const character = String.fromCharCode(Number.parseInt(escaped.slice(1), 16));
    return /[\w.~-]/.test(character) ? character : escaped.toUpperCase();
  });
  return new URL(decoded.replace(/[/\\]+/g, '/'), 'http://edge').pathname;
}

test.each(['/registry/a', 'a//b', 'a/', 'a\\b', 'a/./b', 'a/../b', '..', '%2F', '%2e', 'a/b'])(
  'the key %s survives URL normalization',
  async (key) => {
    const { db, sent } = fakeService([json({ revision: 2, created: true })]);
    await db.put(key, '1');
    const url = new URL(`http://edge${sent[0]?.path}`);
    const key64 = url.searchParams.get('key64');
    const arrived =
      key64 === null
        ? keyFromPath(normalized(url.pathname).slice('/v1/kv/'.length))
        : Buffer.from(key64, 'base64url');
    expect(Buffer.from(arrived).toString()).toBe(key);
  },
);
