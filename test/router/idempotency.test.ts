// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Idempotency-Key: a write takes effect once, whether the client or the router retries it. */

import { fromBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test, vi } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { Redirect_Reason } from '../../src/common/gen/member_pb.js';
import { unresponsiveAfterMs } from '../../src/group/group.ts';
import { signToken } from '../../src/kv/state/auth/tokens.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import {
  calledSlots,
  type FakeMembers,
  failure,
  fakeMembers,
  hang,
  isolateWithLeader,
  lost,
  redirect,
  type Script,
  shed,
  success,
} from './support/members.ts';
import { RealLeader } from './support/real-leader.ts';

const app = createRouter();
let fake: FakeMembers;
let store: Script;

beforeEach(() => {
  beginIsolate();
  vi.useRealTimers();
  store = new RealLeader().script;
  fake = fakeMembers(store);
});

async function call(method: string, path: string, init: RequestInit = {}) {
  const response = await app.request(path, { method, ...init }, fake.env);
  const text = await response.text();
  const json = text.startsWith('{') ? (JSON.parse(text) as Record<string, unknown>) : {};
  return { status: response.status, headers: response.headers, text, json };
}

const keyed = (method: string, path: string, body?: string, key = '"k1"') =>
  call(method, path, {
    headers: { 'idempotency-key': key },
    ...(body === undefined ? {} : { body }),
  });

const txn = (value: string) => JSON.stringify({ then: [{ type: 'put', key: 't', value }] });

describe('a write with an idempotency key', () => {
  test.each([
    ['PUT', '/v1/kv/a', 'x'],
    ['DELETE', '/v1/kv/b', undefined],
    ['DELETE', '/v1/kv?prefix=b', undefined],
    ['POST', '/v1/txn', txn('x')],
    ['POST', '/v1/txn', JSON.stringify({ then: [{ type: 'get', key: 'b' }] })],
  ])(
    '%s %s returns the first response when repeated, and changes nothing',
    async (method, path, body) => {
      await call('PUT', '/v1/kv/b', { body: 'was' });
      const first = await keyed(method, path, body);
      expect(first.status).toBeLessThan(300);
      for (const key of ['a', 'b', 't']) await call('PUT', `/v1/kv/${key}`, { body: 'later' });
      const again = await keyed(method, path, body);
      expect([again.status, again.json]).toEqual([first.status, first.json]);
      for (const name of ['etag', 'kv-revision'])
        expect(again.headers.get(name)).toBe(first.headers.get(name));
      for (const key of ['a', 'b', 't'])
        expect((await call('GET', `/v1/kv/${key}`)).text).toBe('later');
    },
  );

  test.each<[string, string, string]>([
    ['PUT', '/v1/kv/a', 'other'],
    ['PUT', '/v1/kv/c', 'x'],
    ['PUT', '/v1/kv/a?prev=1', 'x'],
    ['DELETE', '/v1/kv/a', ''],
    ['POST', '/v1/txn', txn('x')],
  ])('%s %s %s returns 422 if the key belongs to another request', async (method, path, body) => {
    await keyed('PUT', '/v1/kv/a', 'x');
    const other = await keyed(method, path, ...(body === '' ? [] : [body]));
    expect([other.status, other.json]).toMatchObject([
      422,
      { code: 'idempotency-mismatch', outcome: 'not-applied', retryable: false },
    ]);
    expect((await call('GET', '/v1/kv/a')).text).toBe('x');
  });

  test('is the same request with another timeout, and with or without quotes around the key', async () => {
    const first = await keyed('PUT', '/v1/kv/a?prev=1', 'x');
    const again = await keyed('PUT', '/v1/kv/a?timeout=9s&prev=1', 'x', 'k1');
    expect([again.status, again.json]).toEqual([201, first.json]);
  });

  test('is the same request at each path that leads to its tenant', async () => {
    const prefixedRouter = createRouter('/kv');
    const put = async (path: string) => {
      const init = { method: 'PUT', headers: { 'idempotency-key': '"k1"' }, body: 'x' };
      const response = await prefixedRouter.request(path, init, fake.env);
      return [response.status, await response.json()];
    };
    const first = await put('/kv/v1/kv/a');
    expect(first[0]).toBe(201);
    expect(await put('/kv/t/default/v1/kv/a')).toEqual(first);
  });

  test('is the same request however its URL is encoded', async () => {
    const first = await keyed('PUT', '/v1/kv/m%2Fa', 'x');
    const again = await keyed('PUT', '/v1/kv/%6D%2fa', 'x');
    expect([again.status, again.json]).toEqual([201, first.json]);
  });

  test('is scoped to the user, not to the token', async () => {
    const as = (user: string, version: bigint, body: string) => {
      const token = signToken(new Uint8Array(32), { user, version, expires: 1n });
      const headers = { authorization: `Bearer ${token}`, 'idempotency-key': '"k1"' };
      return call('PUT', '/v1/kv/a', { headers, body });
    };
    const first = await as('alice', 2n, 'x');
    expect((await as('bob', 3n, 'y')).json).toMatchObject({ revision: 3 });
    expect((await keyed('PUT', '/v1/kv/a', 'z')).json).toMatchObject({ revision: 4 });
    expect((await as('alice', 4n, 'x')).json).toEqual(first.json);
    expect((await as('bob', 3n, 'x')).status).toBe(422);
  });

  test('does not conflict with other keys', async () => {
    await keyed('PUT', '/v1/kv/a', 'x', '"one"');
    expect((await keyed('PUT', '/v1/kv/a', 'y', '"two"')).json).toMatchObject({ revision: 3 });
  });

  test.each(['', '""', '"', `"${'x'.repeat(256)}"`, '"a"b"', 'a b', 'k\u00e9'])(
    'a key %j is a bad request',
    async (key) => {
      const bad = await keyed('PUT', '/v1/kv/a', 'x', key);
      expect([bad.status, bad.json.code, fake.sent.length]).toEqual([400, 'bad-request', 0]);
    },
  );

  test.each([
    ['PUT', 'if-match', '"2"', 200],
    ['PUT', 'if-match', '*', 200],
    ['PUT', 'if-none-match', '*', 412],
    ['DELETE', 'if-match', '"2"', 200],
    ['DELETE', 'if-match', '"9"', 412],
  ])(
    '%s with %s: %s does not conflict with itself when repeated',
    async (method, name, tag, status) => {
      await call('PUT', '/v1/kv/a', { body: 'was' });
      const headers = { 'idempotency-key': '"k1"', [name]: tag };
      const body = method === 'PUT' ? { body: 'x' } : {};
      const first = await call(method, '/v1/kv/a', { headers, ...body });
      expect(first.status).toBe(status);
      await call('PUT', '/v1/kv/a', { body: 'later' });
      const again = await call(method, '/v1/kv/a', { headers, ...body });
      const result = ({ revision, code, current_revision }: typeof first.json) =>
        [revision, code, current_revision].join();
      expect([again.status, result(again.json)]).toEqual([status, result(first.json)]);
      expect((await call('GET', '/v1/kv/a')).text).toBe('later');
    },
  );

  test('is another request with another condition', async () => {
    const put = (headers: Record<string, string>) =>
      call('PUT', '/v1/kv/a', { headers: { 'idempotency-key': '"k1"', ...headers }, body: 'x' });
    expect((await put({ 'if-none-match': '*' })).status).toBe(201);
    expect((await put({ 'if-match': '"2"' })).status).toBe(422);
    expect((await put({})).status).toBe(422);
  });

  test('allows only one revision in If-Match, because several would need a read', async () => {
    for (const method of ['PUT', 'DELETE']) {
      const headers = { 'idempotency-key': '"k"', 'if-match': '"2", "3"' };
      expect((await call(method, '/v1/kv/a', { headers })).status).toBe(400);
    }
    expect(fake.sent).toEqual([]);
  });

  test.each([
    ['GET', '/v1/kv/a'],
    ['GET', '/v1/kv?prefix='],
    ['DELETE', '/v1/kv?prefix=a&dry_run=1'],
    ['POST', '/v1/compact'],
    ['PUT', '/v1/members'],
    ['GET', '/v1/status'],
  ])('%s %s rejects a key', async (method, path) => {
    const body = method === 'GET' ? undefined : '{"revision":1}';
    expect((await keyed(method, path, body)).status).toBe(400);
    expect(fake.sent).toEqual([]);
  });

  test("stores hashes, so the key's length costs nothing", async () => {
    await keyed('PUT', '/v1/kv/a', 'x', `"${'k'.repeat(255)}"`);
    const op = fake.sent[0]?.request.op;
    const command = fromBinary(CommandSchema, op?.value as Uint8Array).op;
    expect(command.case).toBe('once');
    if (command.case !== 'once') return;
    expect([command.value.keyHash.length, command.value.requestHash.length]).toEqual([16, 16]);
  });
});

/** Applies every request, but loses the first `times` replies. */
function losingReplies(times: number): Script {
  let left = times;
  return (sent) => {
    const reply = store(sent);
    if (left-- > 0) lost();
    return reply;
  };
}

/**
 * Hashing runs in real time, so the fake clock advances only after the first member has been
 * called.
 */
async function advanceUntilSettled<T>(pending: Promise<T>): Promise<T> {
  let isSettled = false;
  const onSettled = () => {
    isSettled = true;
  };
  pending.then(onSettled, onSettled);
  while (!isSettled) {
    await new Promise((resolve) => setImmediate(resolve));
    if (fake.sent.length > 0) await vi.advanceTimersByTimeAsync(20);
  }
  return pending;
}

describe('an unknown outcome', () => {
  test('is resolved by a retry if the write has a key', async () => {
    fake.script = losingReplies(2);
    const first = await keyed('PUT', '/v1/kv/a', 'x');
    expect([first.status, first.json]).toEqual([201, { revision: 2, created: true }]);
    expect(calledSlots(fake)).toEqual([1, 2, 3]);
    expect(
      await call('GET', '/v1/kv/a', { headers: { accept: 'application/json' } }),
    ).toMatchObject({
      json: { version: 1 },
    });
  });

  test('is reported without a retry if the write has no key', async () => {
    isolateWithLeader(1);
    fake.script = losingReplies(1);
    const first = await call('PUT', '/v1/kv/a', { body: 'x' });
    expect([first.status, first.json.outcome, calledSlots(fake)]).toEqual([504, 'unknown', [1]]);
  });

  test('is also resolved when a member reports it', async () => {
    fake.script = (sent) => (sent.slot === 1 ? failure('OutcomeUnknown', true) : store(sent));
    expect((await keyed('DELETE', '/v1/kv/a')).status).toBe(200);
    expect(calledSlots(fake)).toEqual([1, 2]);
  });

  test.each<[string, Script]>([
    ['knows no leader', () => redirect(Redirect_Reason.NO_LEADER)],
    ['is overloaded', () => failure('TooManyRequests')],
    ['runs an older version', () => failure('NotCapable')],
    ['sheds load', () => shed()],
    // A member returns these before it looks up the key, or may decide differently next time.
    ['rejects the token as expired', () => failure('InvalidAuthToken')],
    ['finds the role revoked', () => failure('PermissionDenied')],
    ['has a wrong clock', () => failure('ClocksDisagree')],
    ['cannot confirm its clock', () => failure('ClockUnconfirmed')],
    ['has no space left', () => failure('NoSpace')],
    // The first attempt may be the reason that the limit was reached.
    ['has too many leases', () => failure('TooManyLeases')],
    ['has too much history', () => failure('TooMuchHistory')],
  ])('stays unknown when the next member %s', async (_, next) => {
    fake.script = (sent) => (fake.sent.length === 1 ? lost() : next(sent));
    const result = await keyed('PUT', '/v1/kv/a?timeout=1s', 'x');
    expect([result.status, result.json]).toMatchObject([504, { outcome: 'unknown' }]);
  });

  test('is resolved by a rejection from the state machine', async () => {
    fake.script = () => (fake.sent.length === 1 ? lost() : failure('IdempotencyMismatch'));
    expect((await keyed('PUT', '/v1/kv/a', 'x')).status).toBe(422);
  });

  test('is not reported if no attempt can have been accepted', { tags: 'long' }, async () => {
    fake.script = () => redirect(Redirect_Reason.NO_LEADER);
    const result = await keyed('PUT', '/v1/kv/a?timeout=1s', 'x');
    expect([result.status, result.json.outcome]).toEqual([504, 'not-applied']);
  });

  test('is retried until the deadline, at most eight times', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });
    fake.script = () => lost();
    const pending = keyed('PUT', '/v1/kv/a?timeout=60s', 'x');
    expect([(await advanceUntilSettled(pending)).json.outcome, fake.sent.length]).toEqual([
      'unknown',
      8,
    ]);
  });

  test('at an unresponsive leader is resolved by the new leader', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });
    fake.script = (sent) => (sent.slot === 1 ? new Promise(() => {}) : store(sent));
    const pending = keyed('PUT', '/v1/kv/a?timeout=10s', 'x');
    expect((await advanceUntilSettled(pending)).status).toBe(201);
  });

  test('is resolved by a rejection stored with the key, while the old leader is still unresponsive', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });
    fake.script = (sent) => {
      if (sent.slot === 1) return hang();
      return sent.request.op.case === 'ping' ? success(sent) : failure('LeaseNotFound');
    };
    const result = await advanceUntilSettled(keyed('PUT', '/v1/kv/a?lease=7', 'x'));
    expect(result.json.outcome).toBe('not-applied');
  });

  test.each<[string, Script]>([
    ['knows no leader', () => redirect(Redirect_Reason.NO_LEADER)],
    ['is overloaded', () => failure('TooManyRequests')],
  ])(
    'stays unknown when a deposed leader wakes, and the new one has a copy but %s',
    async (_, next) => {
      vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });
      fake.script = async (sent) => {
        if (sent.request.op.case === 'ping') return hang();
        if (sent.slot === 2) return hang();
        if (sent.slot !== 1) return next(sent);
        await new Promise((resolve) => setTimeout(resolve, unresponsiveAfterMs + 500));
        return redirect(Redirect_Reason.NOT_LEADER, 2, { term: 3n });
      };
      const result = await advanceUntilSettled(keyed('PUT', '/v1/kv/a?timeout=4s', 'x'));
      expect([result.status, result.json]).toMatchObject([504, { outcome: 'unknown' }]);
      expect(result.json.detail).not.toContain('nothing was proposed');
    },
  );

  test('is not reported if every attempt was rejected, even attempts that overlapped', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });
    fake.script = async (sent) => {
      if (sent.request.op.case === 'ping') return sent.slot === 1 ? hang() : success(sent);
      if (fake.sent.length === 1)
        await new Promise((resolve) => setTimeout(resolve, unresponsiveAfterMs + 500));
      return redirect(Redirect_Reason.NO_LEADER);
    };
    const result = await advanceUntilSettled(keyed('PUT', '/v1/kv/a?timeout=4s', 'x'));
    expect(result.json.outcome).toBe('not-applied');
  });
});
