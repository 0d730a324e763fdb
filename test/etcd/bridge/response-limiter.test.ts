/** Tests the memory limit on responses that the bridge's clients have not read yet. */
import { beforeEach, expect, it } from 'vitest';
import { ResponseLimiter } from '../../../etcd/node/bridge/handlers/response-limiter.ts';
import { testCallContext } from '../../support/call-context.ts';

const [small, large] = [10, 600 * 1024];
let limiter: ResponseLimiter;
let unread: AbortController;

const responseTo = (path: string, bytes: number, signal = new AbortController().signal) =>
  limiter.call(path, new Uint8Array(bytes), testCallContext({ signal }));

beforeEach(async () => {
  const echo = { call: async (_: string, request: Uint8Array) => request };
  limiter = new ResponseLimiter(echo, { mebibytes: 1, smallBytes: small });
  unread = new AbortController();
  await responseTo('kv/range', large, unread.signal);
});

it('a range is refused while unread responses fill the limit, and succeeds once they are read', async () => {
  await expect(responseTo('kv/range', large)).rejects.toMatchObject({ code: 8 });
  unread.abort();
  expect(await responseTo('kv/range', large)).toHaveLength(large);
});

it('a write whose response exceeds the limit reports an unknown outcome, not a failure', async () => {
  expect(await responseTo('kv/put', small)).toHaveLength(small);
  const outcome = responseTo('kv/txn', large);
  await expect(outcome).rejects.toThrow('possibly due to connection lost');
});
