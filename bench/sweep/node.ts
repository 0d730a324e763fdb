/** The features through `connect`, from this process to a server with one member. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Client, connect } from '../../client/index.ts';
import { inParallel } from '../support/http.ts';
import { idOf, recordOf, textOf, times } from './data.ts';
import { type Server, withServers } from './servers.ts';
import type { Feature, Scale, Sweep } from './sweep.ts';

interface Site {
  readonly server: Server;
  /** Its writes have an idempotency key. */
  readonly db: Client;
  /** Its writes have none. */
  readonly plain: Client;
}

/** Returns the CPU time of one call. */
type Work = (site: Site, scale: Scale) => Promise<number>;

interface Row extends Feature {
  /** Whose CPU time counts. */
  readonly of: keyof typeof clocks;
  readonly work: (clock: Clock) => Work;
  readonly peer: readonly [name: string, work: (clock: Clock) => Work];
}

type Clock = (server: Server) => number;

function ownMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

const clocks = {
  client: ownMs,
  server: (server) => server.cpuMs(),
  'client and server': (server) => ownMs() + server.cpuMs(),
} satisfies Record<string, Clock>;

const callsPerTurn = 200;

/** Times calls that are sent one after another. */
function inSequence(
  call: (site: Site, n: number, scale: Scale) => Promise<unknown>,
  count = callsPerTurn,
) {
  return (clock: Clock): Work =>
    async (site, scale) => {
      const beforeMs = clock(site.server);
      for (let n = 0; n < count; n += 1) await call(site, n, scale);
      return (clock(site.server) - beforeMs) / count;
    };
}

const putWith = (client: 'db' | 'plain') =>
  inSequence((site, n) => site[client].put(`users/${idOf(n)}`, recordOf(n)));
const incrementWith = (client: 'db' | 'plain') =>
  inSequence((site, n) => site[client].increment(`hits/${idOf(n)}`));
const burstWith = (client: 'db' | 'plain') =>
  inSequence(
    (site, _, scale) =>
      Promise.all(times(300 * scale, (n) => site[client].put(`events/${idOf(n)}`, recordOf(n)))),
    1,
  );

const putWithFetch = inSequence(async ({ server }, n) => {
  const init = { method: 'PUT', body: textOf(n) };
  return (await fetch(`${server.url}/v1/kv/users/${idOf(n)}`, init)).json();
});

/** Times a change of one key in a live list, including the put. */
function liveChange(keysAt: (scale: Scale) => number) {
  return (clock: Clock): Work =>
    async (site, scale) => {
      const { db } = site;
      const keys = keysAt(scale);
      const prefix = `live-${keys}/`;
      const last = prefix + idOf(keys - 1);
      if (!(await db.get(last)))
        await inParallel(keys / 100, 1, (page) => {
          const put = (n: number) =>
            ({ type: 'put', key: prefix + idOf(n), value: textOf(n) }) as const;
          const then = times(100, (n) => put(100 * page + n));
          return db.txn({ then });
        });
      const live = db.live({ prefix });
      let wake = () => {};
      const stop = live.subscribe(() => wake());
      const change = async (_: Site, n: number) => {
        const { revision } = await db.put(prefix + idOf(n % keys), recordOf(n));
        while (live.getSnapshot().revision < revision)
          await new Promise<void>((resolve) => (wake = resolve));
      };
      await change(site, 0);
      return inSequence(change)(clock)(site, scale).finally(stop);
    };
}

const both = 'client and server';
const withoutOnce = 'once: false';

const rows: readonly Row[] = [
  { name: 'put', of: 'client', work: putWith('db'), peer: ['fetch', putWithFetch] },
  { name: 'put', of: 'server', work: putWith('db'), peer: [withoutOnce, putWith('plain')] },
  {
    name: 'increment',
    of: both,
    work: incrementWith('db'),
    peer: [withoutOnce, incrementWith('plain')],
  },
  {
    name: '300 puts with Promise.all',
    grows: 'puts',
    isLong: true,
    of: both,
    work: burstWith('db'),
    peer: [withoutOnce, burstWith('plain')],
  },
  {
    name: 'live, a change among 1,000 keys',
    grows: 'keys',
    of: 'client',
    work: liveChange((scale) => 1_000 * scale),
    peer: ['100 keys', liveChange(() => 100)],
  },
];

export async function sweepNode(sweep: Sweep): Promise<void> {
  const selected = sweep.select(rows);
  if (selected.length === 0) return;
  await withServers(sweep.options.checkouts, async (servers) => {
    const sites = await Promise.all(servers.map(siteOf));
    for (const row of selected) {
      const clock = clocks[row.of];
      const [name, peerWork] = row.peer;
      const turnOf = (work: Work, site: Site) => (scale: Scale) => work(site, scale);
      await sweep.measure(row, { name, turn: turnOf(peerWork(clock), sites[0] as Site) }, [
        { name: `Node, ${row.of}`, turns: sites.map((site) => turnOf(row.work(clock), site)) },
      ]);
    }
  });
}

async function siteOf(server: Server): Promise<Site> {
  const built = pathToFileURL(join(server.checkout, 'dist', 'client', 'index.js'));
  const library: { connect: typeof connect } = await import(built.href);
  const open = (once: boolean) => library.connect(server.url, { once, timeout: '120s' });
  return { server, db: open(true), plain: open(false) };
}
