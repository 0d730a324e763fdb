/**
 * Fuzzes leases, locks, elections and watches. Every request gets a prompt, well-formed response,
 * which is 500 only if etcd has no other code for the error.
 */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { rpcs } from '../../src/common/etcd/rpcs.ts';
import { grant, set } from '../kv/support.ts';
import { createRouter } from '../support/router.ts';
import { scaled } from '../support/settings.ts';
import { garbageOf } from './support/garbage.ts';
import { Group } from './watch/group.ts';

const app = createRouter();
const runs = { numRuns: scaled(1_000) };

/**
 * Creates a group with some history and with leases 7 and 8. Lease 8 holds the lock and the
 * election "a".
 */
async function createGroup(): Promise<Group> {
  const group = new Group();
  await group.apply(grant(7n, 60n), grant(8n, 60n), set('a'), set('b'), set('a'));
  const held = await app.request('/v3/lock/lock', { method: 'POST', body: lockOfA }, group.env);
  expect(held.status).toBe(200);
  return group;
}
const lockOfA = '{"name":"YQ==","lease":8}';

/** Returns the first chunk of a response and cancels the rest, because a stream may never end. */
async function readFirstChunk(response: Response): Promise<string> {
  if (response.body === null) return '';
  const reader = response.body.getReader();
  const { value } = await reader.read();
  await reader.cancel();
  return new TextDecoder().decode(value);
}

const claims = garbageOf([
  ...['ID', 'TTL', 'keys', 'name', 'lease', 'value', 'leader', 'key', 'rev'],
  ...['ID', 'TTL', 'name', 'lease', 'leader'],
]);
const watches = garbageOf([
  ...['create_request', 'cancel_request', 'progress_request', 'createRequest', 'key', 'range_end'],
  ...['start_revision', 'watch_id', 'filters', 'prev_kv', 'progress_notify', 'fragment'],
  ...['create_request', 'create_request'],
]);

const claimPath = fc.constantFrom(
  ...rpcs.flatMap(({ paths }) => paths.filter((path) => /lease|lock|election/.test(path))),
);
const gatewayRequest = fc.oneof(
  { weight: 4, arbitrary: fc.record({ path: claimPath, body: claims }) },
  { weight: 1, arbitrary: fc.record({ path: fc.constant('watch'), body: watches }) },
);

/** The errors for which etcd has no gRPC code. */
const withoutCode =
  /^(etcdserver: (requested lease not found|key is not provided)|"leader" field must be provided|election: (not leader|no leader)|mutex: session is expired)$/;

test('/v3 returns an etcd status code for any body', { tags: ['long', 'scaled'] }, async () => {
  const { env } = await createGroup();
  await fc.assert(
    fc.property(gatewayRequest, async ({ path, body }) => {
      const init = {
        method: 'POST',
        body: body as Uint8Array<ArrayBuffer>,
        // A call that would block times out instead.
        headers: { 'grpc-timeout': '5m' },
      };
      const response = await app.request(`/v3/${path}`, init, env);
      const text = await readFirstChunk(response);
      if (response.status === 200) {
        if (text !== '') expect(JSON.parse(text)).toEqual(expect.any(Object));
        return;
      }
      const refusal = JSON.parse(text);
      // A stream nests the code and the message in `error`.
      const { code, message } =
        path === 'lease/keepalive' && refusal.error.code ? refusal.error : refusal;
      expect([code, message]).toEqual([expect.any(Number), refusal.error.message ?? refusal.error]);
      if (response.status === 500)
        expect([code, message]).toEqual([2, expect.stringMatching(withoutCode)]);
      else expect([400, 404, 429, 504]).toContain(response.status);
    }),
    runs,
  );
});

const restBodies = garbageOf(['ttl', 'id', 'owner', 'value', 'ttl', 'key', 'then', 'compare']);
const text = fc.oneof(
  fc.string(),
  fc.constantFrom('a', '7', '-1', '0', '9223372036854775807', '9223372036854775808', '%', '%00'),
  fc.string({ unit: 'binary' }).map((part) => encodeURIComponent(part.toWellFormed())),
);
const restPath = fc.oneof(
  fc.constantFrom('/v1/leases', '/v1/watch', '/v1/locks/a', '/v1/elections/a', '/v1/kv/a'),
  fc.constantFrom('/v1/locks/a/renew', '/v1/elections/a/campaign', '/v1/elections/a/observe'),
  fc.constantFrom('/v1/kv', '/v1/txn', '/v1/compact', '/v1/tickets', '/v1/watch?key=a'),
  text.map((id) => `/v1/leases/${id}`),
  text.map((id) => `/v1/leases/${id}/keepalive`),
  text.map((name) => `/v1/locks/${name}`),
  text.map((name) => `/v1/elections/${name}`),
  fc.tuple(watchParam(), text).map(([name, value]) => `/v1/watch?prefix=a&${name}=${value}`),
  fc
    .tuple(fc.constantFrom('lease', 'ttl', 'via', 'consistency', 'prev'), text)
    .map(([name, value]) => `/v1/kv/a?${name}=${value}`),
);
function watchParam() {
  return fc.constantFrom('from', 'key', 'end', 'start', 'only', 'prev', 'progress', 'ticket', 'x');
}
const headerValue = fc.oneof(
  fc.constantFrom('a=5', 'a=0', 'a=9999999999999999', '=5', 'a=', '%=5', '%61=5', '"k"', 'k', '""'),
  fc.constantFrom('"5"', '*', '"5", "6"', 'W/"5"', '7', '-7', '99999999999999999999'),
  fc.constantFrom('wait=0', 'wait=x', 'wait=-1', 'wait=999', 'linearizable', 'nearest'),
  fc.string({ maxLength: 300 }),
);
const headers = fc.dictionary(
  fc.constantFrom(
    ...['kv-fence', 'idempotency-key', 'if-match', 'if-none-match', 'last-event-id', 'prefer'],
    ...['kv-min-revision', 'kv-consistency', 'accept', 'content-type', 'traceparent', 'origin'],
  ),
  headerValue,
  { maxKeys: 3 },
);
const restRequest = fc.record({
  method: fc.constantFrom('GET', 'HEAD', 'PUT', 'DELETE', 'POST', 'PATCH'),
  path: restPath,
  body: restBodies,
  headers,
});

test('/v1 returns data or a problem for any fence, idempotency key and conditions', {
  tags: 'scaled',
}, async () => {
  const { env } = await createGroup();
  await fc.assert(
    fc.property(restRequest, async ({ method, path, body, headers: sent }) => {
      const hasBody = method !== 'GET' && method !== 'HEAD';
      let request: Request;
      try {
        const init = { method, headers: sent, ...(hasBody ? { body } : {}) } as RequestInit;
        request = new Request(`http://x${path}`, init);
      } catch {
        return; // The value is not valid in a header or a URL.
      }
      const response = await app.fetch(request, env);
      expect(response.status).toBeLessThan(500);
      // An election without a leader sends nothing, so the body is not read.
      if (response.status < 400 || method === 'HEAD') return response.body?.cancel();
      const problem = await readFirstChunk(response);
      // Dot segments may lead out of /v1, where errors have another format.
      const type = response.headers.get('content-type');
      if (type !== 'application/problem+json') expect(response.status).toBe(404);
      else expect(JSON.parse(problem)).toMatchObject({ status: response.status });
    }),
    runs,
  );
});
