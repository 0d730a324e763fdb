/** Turns this process into a page whose requests and WebSockets pass through the gateway. */
import { onTestFinished, vi } from 'vitest';
import { type ConnectOptions, connect } from '../../../client/index.ts';
import { acceptSockets, type ClientSocket, socketOf } from '../../sim/client-socket.ts';
import type { Site } from './gateway.ts';

export function openPage(site: Site) {
  const origin = 'https://app.example';
  const online = new Set<() => void>();
  const browser = {
    sockets: [] as PageSocket[],
    /** The token that the application derives from the page's cookie. */
    cookie: '',
    blocksSockets: false,
    /** Changes each message that a socket receives. */
    rewrite: (text: string) => text,
    openSockets: () => browser.sockets.filter(({ end }) => end?.isOpen),
    connect: (options: ConnectOptions = {}) => connect(origin, { ...site.options, ...options }),
    listenerCount: () => online.size,
    comeOnline() {
      for (const listener of [...online]) listener();
    },
  };
  const fetch = (url: string, init: RequestInit) => {
    const cookie = browser.cookie && { authorization: `Bearer ${browser.cookie}` };
    return site.fetch(url, { ...init, headers: { ...cookie, ...init.headers } });
  };

  class PageSocket {
    onopen?: () => void;
    onclose?: () => void;
    onmessage?: (event: { data: unknown }) => void;
    end: ClientSocket | undefined;
    /** The connection has broken, and neither side has been notified. */
    isStalled = false;
    readonly sent: unknown[] = [];

    constructor(url: string, protocol: string) {
      browser.sockets.push(this);
      setTimeout(() => this.open(url.replace('ws', 'http'), protocol), 1);
    }

    private async open(url: string, protocol: string) {
      const headers = new Headers({ upgrade: 'websocket', 'sec-websocket-protocol': protocol });
      if (browser.cookie) headers.set('authorization', `Bearer ${browser.cookie}`);
      if (!browser.blocksSockets) this.end = socketOf(await site.serve(url, { headers }));
      if (!this.end) return this.onclose?.();
      const deliver = (run: () => void) => void setTimeout(() => this.isStalled || run(), 1);
      this.end.server.send = (data) =>
        deliver(() => this.onmessage?.({ data: browser.rewrite(String(data)) }));
      this.end.server.addEventListener('close', () => deliver(() => this.onclose?.()));
      this.onopen?.();
    }

    send(text: string) {
      this.sent.push(JSON.parse(text));
      this.end?.send(text);
    }

    close() {
      this.end?.close();
    }
  }

  vi.stubGlobal('location', { origin });
  vi.stubGlobal('fetch', fetch);
  vi.stubGlobal('WebSocket', PageSocket);
  vi.stubGlobal('addEventListener', (_: string, listener: () => void) => online.add(listener));
  vi.stubGlobal('removeEventListener', (_: string, listener: () => void) =>
    online.delete(listener),
  );
  onTestFinished(acceptSockets());
  onTestFinished(() => void vi.unstubAllGlobals());
  return browser;
}
