/** Request tracing and the slow request log, both of which are off by default. */

import { afterEach, expect, test, vi } from 'vitest';
import { platform } from '../../src/common/tracing/spans.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { createRouter } from '../support/router.ts';
import { failure, fakeMembers, success, useIsolateWithLeader } from './support/members.ts';

const app = createRouter();
const traceId = '0af7651916cd43dd8448eb211c80319c';
const headers = { traceparent: `00-${traceId}-b7ad6b7169203331-01` };

useIsolateWithLeader(1);
afterEach(() => {
  platform.tracing = undefined;
  vi.restoreAllMocks();
});

/** The lines that `SLOW_REQUEST_MS` writes. */
function loggedLines(): { [name: string]: unknown }[] {
  return vi.mocked(console.warn).mock.calls.map(([line]) => JSON.parse(line));
}

async function put(vars: Partial<RouterEnv>, script = success) {
  vi.spyOn(console, 'warn').mockImplementation(() => {});
  const fake = fakeMembers(script, vars);
  const { status } = await app.request('/v1/kv/a?prev=true', { method: 'PUT', headers }, fake.env);
  return { status, traceparents: fake.sent.map(({ request }) => request.traceparent) };
}

test('no request is traced by default, whatever the client sends', async () => {
  expect(await put({})).toEqual({ status: 201, traceparents: [''] });
  expect(loggedLines()).toEqual([]);
});

test("a failed request is logged with its trace ID and each member's reply", async () => {
  const { status } = await put({ SLOW_REQUEST_MS: '60000' }, () => failure('NoSpace'));
  const memberCalls = [{ place: 1, answer: 'NoSpace', ms: 0 }];
  const about = { method: 'PUT', path: '/v1/kv/a', status, ms: 0, asked: memberCalls };
  expect(loggedLines()).toEqual([{ message: 'request failed', trace_id: traceId, ...about }]);
});

test('a fast, successful request is not logged', async () => {
  expect(await put({ SLOW_REQUEST_MS: '60000' })).toEqual({ status: 201, traceparents: [''] });
  expect(loggedLines()).toEqual([]);
});

/** Installs a fake platform tracer, and returns the list of finished spans. */
function recordPlatformSpans(): object[] {
  const ended: object[] = [];
  const startSpan = (name: string) => {
    const span: Record<string, unknown> = { name };
    return {
      isTraced: true,
      spanContext: () => ({ traceId: 'f'.repeat(32), spanId: 'e'.repeat(16), traceFlags: 1 }),
      setAttributes: (attributes: object) => Object.assign(span, attributes),
      setStatus: () => {},
      end: () => ended.push(span),
    };
  };
  platform.tracing = { startSpan } as unknown as Tracing;
  return ended;
}

test('on Cloudflare, spans go to the platform, which assigns its own IDs', async () => {
  const ended = recordPlatformSpans();
  const { traceparents } = await put({ OTEL_TRACES_EXPORTER: 'cloudflare' });
  expect(traceparents).toEqual([`00-${'f'.repeat(32)}-${'e'.repeat(16)}-01`]);
  expect(ended).toMatchObject([
    { name: 'ask command', 'quorate.place': 1, 'quorate.answer': 'response' },
    { name: 'PUT /v1/kv', 'url.path': '/v1/kv/a', 'quorate.client_trace_id': traceId },
  ]);
});

test.each([
  ['/kv/v1/kv/secret', 'GET /v1/kv'],
  ['/kv/t/acme/v1/kv/secret', 'GET /v1/kv'],
  ['/kv/t/acme/v3/kv/range', 'GET /v3/kv/range'],
  ['/kv/v1/secret', 'GET'],
  ['/kv/v3/kv/secret', 'GET'],
  ['/kv/secret', 'GET'],
])('no span is named after a key or a tenant: %s', async (path, name) => {
  const ended = recordPlatformSpans();
  const { env } = fakeMembers(success, { OTEL_TRACES_EXPORTER: 'cloudflare' });
  await createRouter('/kv').request(path, {}, env);
  expect(ended.at(-1)).toMatchObject({ name, 'url.path': path });
});
