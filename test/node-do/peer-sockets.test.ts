import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { NodesEnv } from '../../self-hosted/common/nodes.ts';
import {
  closeAllSockets,
  socketsMax,
  takePermit,
} from '../../self-hosted/worker/member/open-sockets.ts';
import {
  busyCalls,
  PeerSocket,
  serveSocket,
} from '../../self-hosted/worker/member/peer-sockets.ts';
import { RemotePeers } from '../../self-hosted/worker/member/remote-peers.ts';
import { type MemberName, parseMemberName } from '../../src/common/protocol/member.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { type Link, largeBytes } from '../../src/node-do/network/link.ts';

beforeEach(() => {
  vi.useFakeTimers();
  enterIsolate(new Isolate());
});
afterEach(() => vi.useRealTimers());

const advance = (ms: number) => vi.advanceTimersByTimeAsync(ms);

class FakeSocket extends EventTarget {
  readonly accept = vi.fn();
  readonly send = vi.fn();
  readonly close = vi.fn();
  signal: AbortSignal | undefined;

  receive(byte: number): void {
    this.dispatchEvent(Object.assign(new Event('message'), { data: Uint8Array.of(byte).buffer }));
  }
}

/** The reply to each call that was sent as a request. */
const byRequest = 255;

function sender(upgrade: 'accepted' | 'refused' | 'hanging' | 'late' = 'accepted') {
  const sockets: FakeSocket[] = [];
  const ping = vi.fn(async () => {});
  const peer = new PeerSocket({
    now: () => Date.now(),
    ping,
    onOutcome: () => {},
    async upgrade(signal) {
      const socket = Object.assign(new FakeSocket(), { signal });
      sockets.push(socket);
      if (upgrade === 'hanging') await new Promise(() => {});
      if (upgrade === 'late') await new Promise((resolve) => (signal.onabort = resolve));
      return { webSocket: upgrade === 'refused' ? null : socket } as unknown as Response;
    },
  });
  const call = (timeoutMs = 1_000, reply = Uint8Array.of(byRequest)) =>
    peer
      .call(Uint8Array.of(1), timeoutMs, async () => reply)
      .then(
        ([byte]) => byte,
        () => 'failed',
      );
  const becomeBusy = async () => {
    await Promise.all(Array.from({ length: busyCalls }, () => call()));
    await advance(0);
    return sockets.at(-1) as FakeSocket;
  };
  return { peer, sockets, ping, call, becomeBusy };
}

it('opens no socket for rare calls, or to a slot that refuses them', async () => {
  const { call, sockets } = sender();
  for (let n = 0; n < 50; n += 1) await Promise.all([call(), advance(100)]);
  for (let n = 0; n < 50; n += 1) await call(1_000, new Uint8Array());
  expect(sockets).toEqual([]);
});

it('matches slow replies in order, and leaves neither a socket nor a timer when idle', async () => {
  const { call, becomeBusy } = sender();
  const socket = await becomeBusy();
  const replies = Promise.all([call(3_000), call(3_000)]);
  await advance(2_500);
  socket.receive(1);
  socket.receive(2);
  expect(await replies).toEqual([1, 2]);
  await advance(2_000);
  expect([socket.signal?.aborted, vi.getTimerCount()]).toEqual([true, 0]);
});

it('fails all calls at the earliest deadline, and gives a late reply to no other call', async () => {
  const { call, becomeBusy } = sender();
  const old = await becomeBusy();
  void call();
  old.receive(0);
  await advance(300);
  const lost = Promise.all([call(9_000), call(1_000)]);
  await advance(1_000);
  expect(await lost).toEqual(['failed', 'failed']);
  const next = await becomeBusy();
  const reply = call();
  old.receive(1);
  old.dispatchEvent(new Event('close'));
  next.receive(2);
  expect(await reply).toBe(2);
});

it.each(['close', 'error', 'stop', 'failed ping'])(
  'returns to requests after: %s',
  async (cause) => {
    const { call, ping, becomeBusy } = sender();
    const socket = await becomeBusy();
    const reply = call(9_000);
    if (cause === 'stop') closeAllSockets();
    else if (cause === 'failed ping') ping.mockRejectedValue(new Error('refused'));
    else socket.dispatchEvent(new Event(cause));
    await advance(cause === 'failed ping' ? 1_000 : 0);
    expect([await reply, await call(), socket.signal?.aborted]).toEqual([
      'failed',
      byRequest,
      true,
    ]);
  },
);

it('sends no frame that could overtake a large request', async () => {
  const { peer, call, becomeBusy } = sender();
  const socket = await becomeBusy();
  const { promise, resolve } = Promise.withResolvers<Uint8Array>();
  const large = peer.call(new Uint8Array(largeBytes), 1_000, () => promise);
  expect(await call()).toBe(byRequest);
  resolve(Uint8Array.of(1));
  await large;
  void call();
  expect(socket.send).toHaveBeenCalledOnce();
});

it.each([
  ['refused', 1],
  ['hanging', 2],
] as const)('uses requests if the upgrade is %s', async (upgrade, attempts) => {
  const { call, sockets, becomeBusy } = sender(upgrade);
  const socket = await becomeBusy();
  expect(await call()).toBe(byRequest);
  await advance(2_000);
  await becomeBusy();
  expect([socket.signal?.aborted, sockets.length]).toEqual([true, attempts]);
});

it('closes a socket that opens after its timeout', async () => {
  const { call, becomeBusy } = sender('late');
  const socket = await becomeBusy();
  await advance(2_000);
  expect(socket.close).toHaveBeenCalledOnce();
  expect(await call()).toBe(byRequest);
});

it('500 busy members share the limit, and aborted ones lose their permits', async () => {
  const senders = Array.from({ length: 500 }, () => sender());
  const sockets = await Promise.all(senders.map(({ becomeBusy }) => becomeBusy()));
  expect(sockets.filter(Boolean)).toHaveLength(socketsMax);
  expect(await senders.at(-1)?.call()).toBe(byRequest);
  vi.clearAllTimers();
  await advance(20_000);
  expect(await sender().becomeBusy()).toBeDefined();
});

it('a receiver closes an abandoned socket, and stops counting it although the sender never confirms that', async () => {
  const sockets = Array.from({ length: socketsMax }, () => new FakeSocket());
  const serve = vi.fn((body: Uint8Array) => body);
  for (const socket of sockets) serveSocket(socket as unknown as WebSocket, serve);
  expect(takePermit(() => {})).toBeNull();
  await advance(6_000);
  sockets[0]?.receive(1);
  expect(serve).not.toHaveBeenCalled();
  expect(sockets[0]?.close).toHaveBeenCalledOnce();
  expect(takePermit(() => {})).not.toBeNull();
  expect(vi.getTimerCount()).toBe(0);
});

it('returns to requests for a while if a new socket delivers nothing', async () => {
  const { call, sockets, becomeBusy } = sender();
  await becomeBusy();
  const lost = call();
  await advance(20_000);
  await becomeBusy();
  expect([await lost, sockets.length]).toEqual(['failed', 1]);
  await advance(20_000);
  await becomeBusy();
  expect(sockets).toHaveLength(2);
});

it('avoids a slow link only while it carries transfers', async () => {
  const nodes = [1, 2, 3].map((number) => ({ number, name: `n${number}`, url: '' }));
  const ring = nodes.map(({ number }) => ({ node: number, since: 1 }));
  const env = { NODE: '1', NODES: JSON.stringify({ version: 1, next: 4, ring, nodes }) };
  const self = parseMemberName('default/1') as MemberName;
  const peers = new RemotePeers(env as NodesEnv, self, () => Date.now());
  const link = peers.linkTo(2) as Link;
  const stalled = link.begin(largeBytes);
  await advance(300);
  link.delivered(stalled, 0);
  await advance(1_000);
  expect(link.isSlow).toBe(true);
  expect(peers.socketTo(2)).not.toBeNull();
  link.begin(largeBytes);
  expect(peers.socketTo(2)).toBeNull();
});

it('closes a socket whose permit has passed to another after a jump of the clock', async () => {
  const close = vi.fn();
  const permit = takePermit(close);
  vi.setSystemTime(Date.now() + 60_000);
  for (let n = 0; n < socketsMax; n += 1) expect(takePermit(() => {})).not.toBeNull();
  permit?.renew();
  await advance(0);
  expect(close).toHaveBeenCalledOnce();
});

it('a receiver that fails to handle a frame replies to no later one', () => {
  const socket = new FakeSocket();
  const listen = vi.spyOn(socket, 'addEventListener');
  const serve = vi.fn((body: Uint8Array) => body);
  serve.mockImplementationOnce(() => {
    throw new Error('invalid envelope');
  });
  serveSocket(socket as unknown as WebSocket, serve);
  // `dispatchEvent` would report the error as uncaught.
  const listener = listen.mock.calls.find(([type]) => type === 'message')?.[1];
  const onMessage = listener as unknown as (event: object) => void;
  expect(() => onMessage({ data: new ArrayBuffer(1) })).toThrow('invalid envelope');
  socket.receive(2);
  expect(socket.send).not.toHaveBeenCalled();
  expect(socket.close).toHaveBeenCalledOnce();
});
