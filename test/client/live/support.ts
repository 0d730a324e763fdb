/** A client for live stores in virtual time, either outside a browser or in a page. */
import type { Client, Live, LiveSnapshot } from '../../../client/index.ts';
import { openPage } from '../promises/browser.ts';
import { behindGateway, type Site } from '../promises/gateway.ts';

export const transports = ['a stream', "a page's socket"] as const;

export interface LiveSite extends Site {
  readonly db: Client;
  /** Breaks every connection. */
  cut(): void;
  /** Breaks every connection, and returns 502 for all requests until the returned function is called. */
  beginOutage(): () => void;
  compact(): Promise<void>;
  /** Saves a snapshot, and returns a function that restores it. */
  backUp(): Promise<() => Promise<void>>;
  empty(): Promise<void>;
}

export function onTransport(
  transport: (typeof transports)[number],
  run: (site: LiveSite) => Promise<void>,
): Promise<void> {
  return behindGateway((site) => {
    const { proxy, api, direct, serve } = site;
    const page = transport === 'a stream' ? undefined : openPage(site);
    const cut = () => {
      proxy.cut();
      for (const socket of page?.sockets ?? []) socket.close();
    };
    const setDown = (isDown: boolean) => {
      proxy.answer = isDown ? () => new Response('', { status: 502 }) : undefined;
      if (page) page.blocksSockets = isDown;
    };
    const succeed = async (request: Promise<{ readonly status: number }>) => {
      const { status } = await request;
      if (status >= 300) throw new Error(`the operator's request returned ${status}`);
    };
    const [base, headers] = ['https://quorate/t/default/v1', { authorization: 'Bearer secret' }];
    return run({
      ...site,
      db: (page?.connect ?? site.client)(),
      cut,
      beginOutage() {
        setDown(true);
        cut();
        return () => setDown(false);
      },
      async compact() {
        const { revision } = await direct.put('unrelated', 1);
        await succeed(api('POST', '/v1/compact', { revision }));
      },
      async backUp() {
        const body = await (await serve(`${base}/snapshot`, { headers })).arrayBuffer();
        return () => succeed(serve(`${base}/restore?replace=1`, { method: 'POST', headers, body }));
      },
      async empty() {
        await succeed(api('POST', '/admin/tenants/default/replace', {}));
        await direct.get('unrelated');
      },
    });
  });
}

/** Subscribes, and collects the snapshots. */
export function observe<Snapshot>(store: Live<Snapshot>) {
  const seen: Snapshot[] = [];
  return { seen, now: store.getSnapshot, stop: store.subscribe((snapshot) => seen.push(snapshot)) };
}

/** Summarizes a snapshot, as in `live: a=1 b=2` or `stale (unreachable):`. */
export function summaryOf({ items, status, error }: LiveSnapshot<unknown>): string {
  const head = error ? `${status} (${error.code}):` : `${status}:`;
  return [head, ...items.map(({ key, value }) => `${key}=${value}`)].join(' ');
}

export const asJson = <T>(value: T): T => JSON.parse(JSON.stringify(value));
