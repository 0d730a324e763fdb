/** One client's messages must not starve other requests. */
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { ClientSocket } from '../../../src/router/http/client-socket.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Opens a fake socket whose handler takes `steps` steps for each message. */
function openSocket(steps = 1) {
  const listeners = new Map<string, (event: object) => void>();
  const closed: unknown[] = [];
  const aborted: string[] = [];
  const counts = { received: 0, gone: 0, closed: 0 };
  const socket = {
    accept() {},
    addEventListener: (name: string, listener: (event: object) => void) =>
      listeners.set(name, listener),
    close: (code: number) => closed.push(code),
  };
  const client = new ClientSocket(
    socket as unknown as WebSocket,
    (reason) => aborted.push(reason),
    {
      *onMessage() {
        for (let step = 0; step < steps; step += 1) {
          counts.received += 1;
          yield;
        }
      },
      gone: () => {
        counts.gone += 1;
      },
      closed: () => {
        counts.closed += 1;
      },
    },
  );
  const send = (messages: number, data = '{}') => {
    for (let n = 0; n < messages; n += 1) listeners.get('message')?.({ data });
  };
  const leave = () => listeners.get('close')?.({});
  return { client, send, leave, closed, aborted, counts };
}

describe('the work of one socket yields to others', () => {
  test.each([
    ['many messages', 1, 1_000],
    ['one message', 1_000, 1],
  ])('after 64 steps of %s', async (_, steps, messages) => {
    vi.useRealTimers();
    const { send, counts } = openSocket(steps);
    const processed = [0];
    send(messages);
    while (counts.received < 1_000) {
      processed.push(counts.received);
      await new Promise((resolve) => setTimeout(resolve, 0));
    }
    const perTick = processed.map((count, at) => count - (processed[at - 1] ?? 0));
    expect(Math.max(...perTick)).toBe(64);
  });

  test('but processes every message of a short burst', async () => {
    const { send, counts, closed } = openSocket();
    for (let burst = 0; burst < 20; burst += 1) {
      send(100);
      await vi.advanceTimersToNextTimerAsync();
    }
    await vi.runAllTimersAsync();
    expect([counts.received, closed]).toEqual([2_000, []]);
  });
});

describe("a socket's messages are no longer parsed", () => {
  test('when it is closed', async () => {
    const { client, send, counts } = openSocket();
    send(10);
    client.close('violation', '');
    send(500);
    await vi.runAllTimersAsync();
    expect(counts).toEqual({ received: 10, gone: 1, closed: 1 });
  });

  test.each([
    ['messages', 200_000, '{}'],
    ['bytes', 300, 'x'.repeat(60_000)],
  ])('when too many %s are queued', async (_, messages, data) => {
    const { send, counts, closed } = openSocket();
    send(messages, data);
    await vi.advanceTimersToNextTimerAsync();
    expect(counts).toMatchObject({ received: 64, gone: 1 });
    expect(closed).toEqual([1013]);
  });
});

describe('a connection is aborted', () => {
  test('if the client keeps sending after the close', () => {
    const { client, send, aborted } = openSocket();
    client.close('violation', '');
    send(999);
    expect(aborted).toEqual([]);
    send(100_000);
    expect(aborted).toHaveLength(1);
  });

  test('if the client does not close its socket, because unread data stays in memory', () => {
    const [polite, unresponsive] = [openSocket(), openSocket()];
    for (const { client } of [polite, unresponsive]) client.close('tryAgainLater', '');
    expect([polite.counts.closed, unresponsive.counts.closed]).toEqual([0, 0]);
    polite.leave();
    vi.advanceTimersByTime(20_000);
    expect([polite.aborted.length, unresponsive.aborted.length]).toEqual([0, 1]);
    for (const { counts } of [polite, unresponsive])
      expect([counts.gone, counts.closed]).toEqual([1, 1]);
  });
});
