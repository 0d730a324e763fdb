/** A page's shared WebSocket, in virtual time. page-watches.test.ts uses a real browser. */
import { afterEach, expect, test, vi } from 'vitest';
import { connect } from '../../src/client/index.ts';
import { follow } from '../support/follow.ts';

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

test('a watch does not back off while new tokens keep moving it to new sockets', async () => {
  let watched: string[] = [];
  class Socket {
    onopen?: () => void;
    onmessage?: (event: { data: string }) => void;
    constructor() {
      setTimeout(() => this.onopen?.());
    }
    send(text: string) {
      const { op, key } = JSON.parse(text);
      if (op === 'watch') watched.push(key);
      else setTimeout(() => this.onmessage?.({ data: '{"op":"progress"}' }));
    }
    close() {
      watched = [];
    }
  }
  vi.useFakeTimers();
  vi.stubGlobal('location', { origin: 'https://app.example' });
  vi.stubGlobal('WebSocket', Socket);
  vi.stubGlobal('fetch', async () => Response.json({ ticket: 'ticket' }));
  const db = connect('https://app.example', { token: () => crypto.randomUUID() });
  for (let count = 1; count <= 10; count++) {
    follow(db.watch({ key: `k${count}` }));
    await vi.advanceTimersByTimeAsync(500);
    expect(watched).toHaveLength(count);
  }
});

/** A page without a token. The test plays the service, and decides when each socket responds. */
function pageWithCookie() {
  const sockets: Socket[] = [];
  class Socket {
    onmessage?: (event: { data: string }) => void;
    onclose?: () => void;
    readonly sent: { op: string; id: number }[] = [];
    isClosed = false;
    constructor() {
      sockets.push(this);
    }
    send(text: string) {
      this.sent.push(JSON.parse(text));
    }
    close() {
      this.isClosed = true;
    }
    /** The message is for the socket's first watch. */
    receive(op: string, revision: number) {
      this.onmessage?.({ data: JSON.stringify({ op, revision, id: this.sent[0]?.id }) });
      return vi.advanceTimersByTimeAsync(0);
    }
  }
  const fetch = vi.fn(() => new Promise(() => {}));
  vi.useFakeTimers();
  vi.stubGlobal('location', { origin: 'https://app.example' });
  vi.stubGlobal('WebSocket', Socket);
  vi.stubGlobal('fetch', fetch);
  const db = connect('https://app.example');
  const watch = async (key: string) => {
    follow(db.watch({ key }));
    await vi.advanceTimersByTimeAsync(0);
    return sockets.at(-1) as Socket;
  };
  return { watch, fetch };
}

test('a watch moves as soon as it knows where to resume, and sends no other request', async () => {
  const { watch, fetch } = pageWithCookie();
  const first = await watch('a');
  await first.receive('progress', 5);
  const second = await watch('b');
  await second.receive('progress', 9);
  expect(second.sent).toMatchObject([{ key: 'b' }]);
  await first.receive('created', 5);
  expect(second.sent).toMatchObject([{ key: 'b' }, { key: 'a', from: 6 }]);
  expect(first.isClosed).toBe(true);
  expect(fetch).not.toHaveBeenCalled();
});

test('if a handshake fails, the running watch stays and the new one uses a stream', async () => {
  const { watch, fetch } = pageWithCookie();
  const first = await watch('a');
  await first.receive('progress', 5);
  await first.receive('created', 5);
  (await watch('b')).onclose?.();
  await vi.advanceTimersByTimeAsync(0);
  expect(first).toMatchObject({ isClosed: false, sent: [{ key: 'a' }, { op: 'progress' }] });
  expect(fetch).toHaveBeenCalledOnce();
});
