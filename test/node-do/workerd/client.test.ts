/**
 * The client library in a Worker through a service binding, and in a browser page, whose watches
 * share a WebSocket.
 */
import { SELF } from 'cloudflare:test';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { connect } from '../../../client/index.ts';
import { expected, useAll } from '../../client/everywhere.ts';

it('each call of the library works in workerd, on a service binding', async () => {
  expect(await useAll(connect(SELF, { tenant: 'library' }))).toEqual(expected);
});

describe('in a page', () => {
  /** Emulates a page's WebSocket, connected to the service under test. */
  class PageSocket {
    static readonly opened: PageSocket[] = [];
    onopen: (() => void) | null = null;
    onclose: (() => void) | null = null;
    onmessage: ((message: { data: unknown }) => void) | null = null;
    socket: WebSocket | null = null;

    constructor(url: string, protocol: string) {
      PageSocket.opened.push(this);
      const headers = { upgrade: 'websocket', 'sec-websocket-protocol': protocol };
      void SELF.fetch(url.replace('ws', 'http'), { headers }).then(({ webSocket }) => {
        this.socket = webSocket;
        webSocket?.accept();
        webSocket?.addEventListener('message', ({ data }) => this.onmessage?.({ data }));
        webSocket?.addEventListener('close', () => this.onclose?.());
        if (webSocket) this.onopen?.();
        else this.onclose?.();
      });
    }

    send(text: string): void {
      this.socket?.send(text);
    }

    close(): void {
      this.socket?.close(1000, 'done');
    }
  }

  const fetchedUrls: string[] = [];
  function openPage(Socket: unknown = PageSocket) {
    PageSocket.opened.length = 0;
    fetchedUrls.length = 0;
    vi.stubGlobal('location', {});
    vi.stubGlobal('WebSocket', Socket);
    vi.stubGlobal('fetch', (url: string, init: RequestInit) => {
      fetchedUrls.push(url);
      return SELF.fetch(url, init);
    });
  }
  afterEach(() => {
    vi.unstubAllGlobals();
  });
  const streams = () => fetchedUrls.filter((url) => url.includes('/v1/watch')).length;

  it('each call works, and no watch needs a stream', { tags: 'long' }, async () => {
    openPage();
    expect(await useAll(connect('http://quorate/t/page'))).toEqual(expected);
    // The page has no token, so its later watch connects again with the current cookie.
    expect([PageSocket.opened.length, streams()]).toEqual([2, 0]);
  });

  it('watches resume after their connection is lost, and miss nothing', async () => {
    openPage();
    const db = connect('http://quorate/t/reconnected');
    const { revision } = await db.put('a/0', '0');
    const watches = [0, 1, 2].map((n) => db.watch({ prefix: `a/${n}`, from: revision + 1 }));
    const first = watches.map((watch) => watch.next());
    for (const n of [0, 1, 2]) await db.put(`a/${n}`, 'first');
    await Promise.all(first);
    const second = watches.map((watch) => watch.next());
    PageSocket.opened[0]?.close();
    for (const n of [0, 1, 2]) await db.put(`a/${n}`, 'second');
    const events = (await Promise.all(second)).map(({ value }) => value?.events[0]);
    expect(events.map((event) => event?.type === 'put' && event.item.text())).toEqual(
      Array(3).fill('second'),
    );
    await Promise.all(watches.map((watch) => watch.return()));
    expect([PageSocket.opened.length, streams()]).toEqual([2, 0]);
  });

  it('a refused watch throws the error, and the others continue', async () => {
    openPage();
    const db = connect('http://quorate/t/refused');
    const watch = db.watch({ key: 'a', from: 2 });
    const other = watch.next();
    await expect(db.watch({ start: 'b', end: 'a' }).next()).rejects.toMatchObject({
      code: 'bad-request',
    });
    await db.put('a', '1');
    expect((await other).value?.events).toMatchObject([{ key: 'a' }]);
    expect(PageSocket.opened.length).toBe(1);
    await watch.return();
  });

  it('each watch has its own connection if WebSockets are blocked', { tags: 'long' }, async () => {
    openPage(
      class {
        onclose: (() => void) | null = null;
        constructor() {
          queueMicrotask(() => this.onclose?.());
        }
        close() {}
      },
    );
    const db = connect('http://quorate/t/blocked');
    const { revision: from } = await db.put('a', '1');
    const watch = db.watch({ key: 'a', from });
    expect((await watch.next()).value).toMatchObject({ revision: from });
    expect(streams()).toBe(1);
    // An open watch would try the socket again, with the runtime's real WebSocket.
    await watch.return();
  });
});
