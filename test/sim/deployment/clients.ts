/** Clients that read and write a few keys, by name, by token and in sessions. Every written value is unique. */
import { connect, QuorateError } from '../../../client/index.ts';
import type { Access, Exchange, Token } from './ledger.ts';
import { protocols } from './protocols.ts';
import { type Run, Violation } from './run.ts';

export const keys = ['a', 'b'];

interface AccessOptions {
  readonly site?: number;
  readonly key?: string;
  readonly query?: string;
  readonly token?: Token | undefined;
}

export async function access(
  run: Run,
  name: string,
  method: 'GET' | 'PUT',
  { site, key = run.random.pick(keys), query = '', token }: AccessOptions = {},
): Promise<Access> {
  const value = method === 'PUT' ? run.uniqueNumber() : undefined;
  const base = token?.name === name && run.chance(0.7) ? '' : `/t/${name}`;
  const exchange = await run.send(method, `${base}/v1/kv/${key}${query}`, value, {
    site,
    token: token?.secret,
  });
  const text = token
    ? `${exchange.text}, with a token of ${token.issue.route.last}`
    : exchange.text;
  const recorded = { ...exchange, text, name, key, written: value?.toString(), token };
  run.ledger.accesses.push(recorded);
  run.events.add(`${token ? 'token' : 'name'} ${method} ${exchange.outcome}`);
  return recorded;
}

/** Issues a token, unless the tenant that has the name has issued one. */
export async function ensureToken(run: Run, name: string): Promise<void> {
  const { ledger } = run;
  const { holder } = ledger.current(name);
  if (holder === null || ledger.tokens.some(({ issue }) => issue.route.last === holder)) return;
  const issue = await run.send('POST', `/t/${name}/v1/tokens`, { scope: 'write' });
  if (issue.outcome === 'ok') ledger.tokens.push({ secret: issue.json.token, name, issue });
}

/** Usually returns API_TOKEN's `undefined` or the name's newest token, and sometimes the token of any tenant. */
function anyToken(run: Run, name: string): Token | undefined {
  const { tokens } = run.ledger;
  if (tokens.length === 0 || run.chance(0.45)) return undefined;
  return run.chance(0.7)
    ? tokens.findLast((token) => token.name === name)
    : run.random.pick(tokens);
}

export function anyAccess(run: Run, name: string, site = run.anyRouter()): Promise<Access> {
  const token = anyToken(run, name);
  if (run.usesAllProtocols && run.chance(0.4)) {
    const client = { name, site, key: run.random.pick(keys), token };
    const sent = run.random.pick(Object.values(protocols))(run, client);
    if (sent) return sent;
  }
  if (run.chance(0.5)) return access(run, name, 'PUT', { site, token });
  return access(run, name, 'GET', {
    site,
    token,
    query: run.random.pick(['', '', '?via=nearest']),
  });
}

export function throughEveryRouter(run: Run, name: string): Promise<unknown> {
  return Promise.all(run.fleet.routers.map((site) => anyAccess(run, name, site)));
}

/** Sends requests while `work` runs, at growing intervals. Some routers get none, so their caches become old. */
export async function withTraffic(run: Run, name: string, work: Promise<unknown>): Promise<void> {
  const sites = [run.anyRouter(), run.anyRouter()];
  const done = work.then(() => true);
  for (let count = 0, pauseMs = 4 * run.fleet.layout.distanceMs; ; count += 1) {
    if (await Promise.race([done, run.fleet.sleep(Math.ceil(2 * pauseMs * run.random.next()))]))
      return;
    run.inBackground(anyAccess(run, name, run.random.pick(sites)));
    if (count > 12) pauseMs *= 2;
  }
}

/** Sends overlapping requests whose deadlines are shorter than a round trip to another site. */
export async function hurry(run: Run, name: string, site: number, count: number): Promise<void> {
  const { distanceMs } = run.fleet.layout;
  for (let sent = 0; sent < count; sent += 1) {
    const query = `?timeout=${run.random.integer(distanceMs, 2 * distanceMs - 1)}ms`;
    run.inBackground(access(run, name, run.chance(0.2) ? 'PUT' : 'GET', { site, query }));
    await run.fleet.sleep(run.random.integer(0, distanceMs));
  }
}

/** The real client library with session consistency. It makes one call at a time, through any router. */
export class Session {
  private readonly run: Run;
  private readonly name: string;
  private readonly token: Token | undefined;
  private number: number;
  private readonly tenantsCalled = new Set<string>();
  /** What an application would keep in a cookie. */
  private after: string | undefined;

  constructor(run: Run, name: string) {
    this.run = run;
    this.name = name;
    this.token = run.chance(0.4) ? anyToken(run, name) : undefined;
    this.number = run.uniqueNumber();
  }

  /** Writes a key, and reads it through every router. */
  async writeAndRead(site = this.run.anyRouter()): Promise<void> {
    const key = this.run.random.pick(keys);
    await this.call(site, key, String(this.run.uniqueNumber()));
    for (const other of this.run.fleet.routers) await this.call(other, key);
  }

  async call(site: number, key: string, written?: string): Promise<void> {
    const { run, name, token, number: session } = this;
    const record = (exchange: Exchange) =>
      run.ledger.accesses.push({ ...exchange, name, key, written, token, session });
    const attempts: Exchange[] = [];
    let hasEnded = false;
    const fetch = async (url: string, init: RequestInit) => {
      const sent = run.exchange(url, { ...init, signal: null }, site);
      run.inBackground(sent);
      const { exchange, response, body } = await sent;
      attempts.push(exchange);
      // The client has given up, so the session knows nothing of this write, but others may read it.
      if (hasEnded && written !== undefined)
        run.ledger.accesses.push({ ...exchange, name, key, written, token });
      for (const id of exchange.route.called) this.tenantsCalled.add(id);
      if (response === null) throw new Error('connection lost');
      return new Response(body, response);
    };
    const db = connect(
      { fetch },
      {
        tenant: name,
        token: token?.secret ?? 'secret',
        consistency: 'session',
        after: this.after,
        timeout: '3s',
      },
    );
    try {
      await (written === undefined ? db.get(key) : db.put(key, written));
      record(attempts.pop() as Exchange);
      run.events.add('session ok');
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (error.code === 'history-replaced') {
        if (this.tenantsCalled.size < 2)
          throw new Violation(`a session with only one tenant was reset: ${error.message}`);
        this.number = run.uniqueNumber();
      }
    }
    hasEnded = true;
    if (written !== undefined) attempts.forEach(record);
    this.after = db.session;
  }
}
