/** The runtime cannot end a framed request whose client has disconnected, so the router does. */

import { expect, it, vi } from 'vitest';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { anonymous } from '../../src/group/credentials.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { groupOf } from '../../src/group/group.ts';
import { emptyCommand } from '../../src/group/hedge-timer.ts';
import { RequestTimer } from '../../src/group/request-timer.ts';
import { sendPrepared } from '../../src/group/send-prepared.ts';
import { FramedRequest } from '../../src/router/http/framed-request.ts';
import { routing } from '../support/routing.ts';

function setUp(name: string) {
  const tenant = name as TenantId;
  const request = new FramedRequest(['POST', '/', {}], new Uint8Array(), {}, new RequestTimer());
  const reply = Promise.withResolvers<Response>();
  const fetch = vi.fn((_: string, { signal }: RequestInit) => {
    signal?.addEventListener('abort', reply.reject);
    return reply.promise;
  });
  const env = { RAFT_NODE: { get: () => ({ fetch }), idFromName: String }, routing } as never;
  const group = groupOf(tenant);
  group.hint = { slot: 1, term: 1n, suspect: false, slots: [1, 2, 3] };
  const caller = {
    env,
    tenant,
    request,
    credentials: anonymous,
    deadline: startDeadline(null, steadyMs()),
  };
  const send = (kind: 'read' | 'write') => sendPrepared(caller, { kind, op: emptyCommand });
  return { request, fetch, reply, group, send };
}

it('a canceled write is not sent', async () => {
  const { request, fetch, send } = setUp('a');
  request.cancel();
  expect(await send('write')).toMatchObject({ ok: false, outcomeUnknown: false });
  expect(fetch).not.toHaveBeenCalled();
});

it('a canceled read is aborted at its member, which is not suspected', async () => {
  const { request, fetch, group, send } = setUp('b');
  const result = send('read');
  request.cancel();
  expect(await result).toMatchObject({ ok: false, detail: 'the client has disconnected' });
  expect(fetch).toHaveBeenCalledOnce();
  expect(group.hint).toMatchObject({ slot: 1, suspect: false });
});

it('a write that was sent before its cancellation keeps its unknown outcome', async () => {
  const { request, reply, send } = setUp('c');
  const result = send('write');
  request.cancel();
  reply.reject(new Error('connection lost'));
  expect(await result).toMatchObject({ outcomeUnknown: true });
});
