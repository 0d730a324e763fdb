/** Tests the bridge's requests to the service, especially while it is unreachable. */
import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { Agent, type Dispatcher } from 'undici';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { framesOf } from '../../../etcd/node/bridge/upstream/bodies.ts';
import { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { rpcs } from '../../../src/common/etcd/rpcs.ts';
import { frame, protobufType } from '../../../src/common/protocol/encoding/frames.ts';
import { testCallContext } from '../../support/call-context.ts';
import { freePort } from '../../support/free-port.ts';
import { type StubHandler, startStubService } from '../../support/stub-service.ts';

const context = testCallContext();

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

function failWith(error: Error): Agent['dispatch'] {
  return (_, handler) => {
    handler.onResponseError?.({} as Dispatcher.DispatchController, error);
    return true;
  };
}

/** Returns an Upstream for a service that does not listen. */
async function stoppedService(): Promise<{ readonly upstream: Upstream; readonly port: number }> {
  const port = await freePort();
  const upstream = new Upstream({ url: `http://127.0.0.1:${port}`, tenant: null, token: null });
  return { upstream, port };
}

describe('a call to an unreachable service', () => {
  it('is sent if the service returns shortly', async () => {
    const { upstream, port } = await stoppedService();
    // Otherwise a stall would use up the time that the bridge allows for the attempts.
    vi.useFakeTimers({ toFake: ['performance'] });
    const reply = upstream.call('kv/put', new Uint8Array(), context);
    await sleep(200);
    const stub = await startStubService(port);
    stub.handler = (response) =>
      response.writeHead(200, { 'content-type': protobufType }).end('answer');
    expect(Buffer.from(await reply).toString()).toBe('answer');
    await upstream.close();
    await stub.stop();
  });

  it('fails with the message that signals to clientv3 that nothing was sent', {
    tags: 'long',
  }, async () => {
    const { upstream } = await stoppedService();
    await expect(upstream.call('kv/put', new Uint8Array(), context)).rejects.toMatchObject({
      code: 14,
      message: 'there is no connection available',
    });
    await upstream.close();
  });

  it('stops retrying when its client cancels', async () => {
    const { upstream } = await stoppedService();
    const cancellation = new AbortController();
    const reply = upstream.call('kv/put', new Uint8Array(), {
      ...context,
      signal: cancellation.signal,
    });
    cancellation.abort();
    await expect(reply).rejects.toMatchObject({ code: 1, message: 'context canceled' });
    await upstream.close();
  });
});

it('an oversized message is refused without being sent', async () => {
  const { upstream } = await stoppedService();
  const message = new Uint8Array(2 * 1024 * 1024 + 1);
  await expect(upstream.call('kv/put', message, context)).rejects.toMatchObject({
    code: 8,
    message: 'grpc: received message larger than max (2097153 vs. 2097152)',
  });
  await upstream.close();
});

it('a write whose connection was lost is not resent, whatever the error code', async () => {
  const request = vi.spyOn(Agent.prototype, 'dispatch');
  const upstream = new Upstream({ url: 'http://127.0.0.1:1', tenant: null, token: null });
  for (const code of ['ENETUNREACH', 'EHOSTUNREACH', 'ECONNREFUSED', 'CERT_HAS_EXPIRED']) {
    request.mockClear().mockImplementation(failWith(Object.assign(new Error(code), { code })));
    const reply = upstream.call('kv/put', new Uint8Array(), context);
    await expect(reply).rejects.toThrow('possibly due to connection lost');
    expect(request).toHaveBeenCalledTimes(1);
  }
  await upstream.close();
});

describe('a service that stops responding on an open connection', () => {
  const head = { 'content-type': protobufType };
  const stalls: Readonly<Record<string, StubHandler>> = {
    'before the response': () => {},
    'during the response': (response) => response.writeHead(200, head).write(frame(0, request)),
  };
  const request = new Uint8Array([1]);
  /** Undici's clock has ticks of half a second. */
  const idleTimeoutMs = 10;

  async function callStub(reply: StubHandler, action: (upstream: Upstream) => Promise<unknown>) {
    const stub = await startStubService();
    stub.handler = reply;
    const upstream = new Upstream({ url: stub.url, tenant: null, token: null }, idleTimeoutMs);
    const result = await action(upstream).catch((error: unknown) => error);
    await upstream.close();
    await stub.stop();
    return result;
  }

  it.concurrent.each(Object.entries(stalls))(
    '%s leaves the outcome of calls unknown',
    { tags: 'long' },
    async (_, reply) => {
      const lost = {
        code: 14,
        message: expect.stringContaining('possibly due to connection lost'),
      };
      const readAll = async (upstream: Upstream) => {
        for await (const _ of upstream.stream('batch', request, context));
      };
      const put = callStub(reply, (upstream) => upstream.call('kv/put', request, context));
      expect(await Promise.all([put, callStub(reply, readAll)])).toMatchObject([lost, lost]);
    },
  );

  it('times out all calls except open-ended ones', async () => {
    const send = vi
      .spyOn(Agent.prototype, 'dispatch')
      .mockImplementation(failWith(new Error('not sent')));
    const upstream = new Upstream({ url: 'http://127.0.0.1:1', tenant: null, token: null });
    const openEnded: string[] = [];
    for (const path of ['batch', ...rpcs.map((rpc) => rpc.path)]) {
      await upstream.call(path, request, context).catch(() => {});
      const { headersTimeout, bodyTimeout } = send.mock.lastCall?.[0] ?? {};
      expect([headersTimeout, bodyTimeout]).toEqual(headersTimeout ? [70_000, 70_000] : [0, 0]);
      if (headersTimeout === 0) openEnded.push(path);
    }
    await upstream.close();
    const streams = ['election/observe', 'kv/range_stream', 'maintenance/snapshot'];
    expect(openEnded.sort()).toEqual(['election/campaign', 'lock/lock', ...streams].sort());
  });
});

it('a stream is not read faster than its consumer, and leaving it closes the connection', async () => {
  const stub = await startStubService();
  const begun = Promise.withResolvers<ServerResponse>();
  const piece = frame(0, new Uint8Array(1_000_000));
  stub.handler = (response) => {
    response.writeHead(200, { 'content-type': protobufType }).write(piece);
    begun.resolve(response);
  };
  const upstream = new Upstream({ url: stub.url, tenant: null, token: null });
  const messages = upstream.stream('maintenance/snapshot', new Uint8Array(), context);
  await messages.next();
  const response = await begun.promise;
  const isTaken = () =>
    Promise.race([new Promise((done) => response.write(piece, () => done(true))), sleep(200)]);
  let sent = 1;
  while (await isTaken()) expect(sent++).toBeLessThan(200);
  for (; sent > 0; sent -= 1) expect((await messages.next()).value?.length).toBe(1_000_000);
  await Promise.all([once(response, 'close'), messages.return()]);
  await upstream.close();
  await stub.stop();
});

describe('a frame', () => {
  const large = frame(0, new Uint8Array(1_000_000).fill(7));
  const small = frame(0, new Uint8Array([1, 2, 3]));

  async function* inPieces(bytes: Uint8Array, size: number) {
    for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
  }

  it('is copied once, however many chunks it arrives in', async () => {
    const concat = vi.spyOn(Buffer, 'concat');
    const lengths: number[] = [];
    for await (const message of framesOf(inPieces(large, 1_000))) lengths.push(message.length);
    const copied = concat.mock.results.reduce((sum, { value }) => sum + value.length, 0);
    expect(lengths).toEqual([1_000_000]);
    expect(copied).toBeLessThan(1.1 * large.length);
  });

  it('is parsed wherever the chunks are split', async () => {
    const bytes = Buffer.concat([small, frame(0, new Uint8Array()), small, small]);
    for (let size = 1; size <= bytes.length; size += 1) {
      const messages: number[][] = [];
      for await (const message of framesOf(inPieces(bytes, size))) messages.push([...message]);
      expect(messages).toEqual([[1, 2, 3], [], [1, 2, 3], [1, 2, 3]]);
    }
  });

  it('that is truncated counts as a lost connection', async () => {
    for (const cut of [1, 4, 5, 7]) {
      const read = async () => {
        for await (const _ of framesOf(inPieces(small.subarray(0, cut), 3)));
      };
      await expect(read()).rejects.toThrow('possibly due to connection lost');
    }
  });
});
