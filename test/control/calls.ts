/** A simulated deployment whose Worker lists functions, for the tests of operating scheduled calls. */
import { type Client, connect, NonRetryableError, procedure, task } from '../../client/index.ts';
import { idOf } from '../../src/control/tenants/names.ts';
import { authorCredentials } from '../../src/router/auth/author.ts';
import { Listing } from '../../src/router/procedures/listing.ts';
import { serveProcedure } from '../../src/router/procedures/route.ts';
import { serveRest } from '../../src/router/rest/serve.ts';
import type { Cluster, ClusterOptions } from '../sim/cluster.ts';
import { Bucket, Deployment } from '../sim/disaster.ts';
import type { Vars } from '../sim/fleet.ts';
import { InvocationMeter } from '../support/platform-limits.ts';

export const mark = procedure('mark', (tx) => void tx.put('marked', 1));
export const send = task('send', (_: { to: string }, { tenant, id, env, idempotencyKey }) => {
  const site = env as unknown as Application;
  if (site.failure) throw new NonRetryableError(site.failure);
  site.sent.push(`${tenant} ${id}`);
  site.keys.push(idempotencyKey);
});
export const sendAll = procedure('sendAll', (tx) => {
  for (const to of ['ann', 'ann', 'bob']) tx.schedule(send, { to });
  for (const id of ['a', 'b']) tx.schedule(send, { to: 'ann' }, { id });
});
const listing = new Listing([mark, send, sendAll]);

export class Application extends Deployment {
  /** The tenant and the ID of each task that has succeeded. */
  readonly sent: string[] = [];
  /** The idempotency keys of the same tasks. */
  readonly keys: string[] = [];
  /** If it is set, tasks fail with this message. */
  failure = '';
  /** False for `quorate serve`, which has no application code. */
  hasCode = true;
  hasGauges = false;
  /** The groups that are in another namespace than the rest. */
  readonly deployments = new Map<string, string>();
  private readonly namespace = `namespace-${this.world.now}`;

  constructor(vars: Vars = {}, lost?: Application) {
    super(lost?.bucket ?? new Bucket(), vars, lost);
  }

  protected override optionsOf(tenant: string): ClusterOptions {
    return { ...super.optionsOf(tenant), hasGauges: this.hasGauges };
  }

  override group(tenant: string): Cluster {
    const group = super.group(tenant);
    const host = { env: this, open: () => ({ fetch }) };
    group.deployment = this.deployments.get(tenant) ?? this.namespace;
    group.functionOf = (_, name) => (this.hasCode ? listing.functionOf(name, host) : undefined);
    return group;
  }

  /** Runs `work` with a client that sends what the client of `openTenant` sends. */
  withStore<T>(name: string, work: (db: Client) => Promise<T>, user?: string): Promise<T> {
    const fetch = async (url: string, init?: RequestInit) => {
      const request = new Request(url, { ...init, signal: null });
      const { pathname: path, search } = new URL(url);
      const meter = new InvocationMeter(0);
      const env = this.envFor(() => meter);
      const granted = user && request.method !== 'GET' ? authorCredentials(user) : undefined;
      const site = {
        name,
        path,
        query: search.slice(1),
        base: '',
        namedBy: 'path',
        granted,
      } as const;
      const runtime = {
        options: { isEmbedded: true },
        keepGoing() {},
        keepBatch: null,
        abort() {},
      };
      const id = await idOf(env, name);
      if (id === null) throw new Error(`${name} does not exist`);
      return (path.startsWith('/v1') ? serveRest : serveProcedure)(request, env, id, site, runtime);
    };
    const store = { fetch, cacheKey: [this, name], procedures: { fetch } };
    return this.world.settle(work(connect(store, { token: 'secret' })));
  }

  /** Schedules the procedure `mark`, and the task `send`. It changes no key. */
  schedule(name: string, id = 'a', after: `${number}${'h' | 's'}` = '6h') {
    return this.withStore(name, (db) =>
      db.transaction((tx) => {
        tx.schedule(mark, undefined, { id, after });
        tx.schedule(send, { to: 'ann' }, { id, after });
      }),
    );
  }

  async heldIn(name: string): Promise<string> {
    return (await this.must('GET', `/t/${name}/v1/scheduled`)).held;
  }

  /** The tenants that have this reason, according to the registry. It wakes none of them. */
  async needing(reason: string): Promise<string[]> {
    const { items } = await this.must('GET', '/admin/tenants?attention=1&include=all');
    const found: { name: string; attention: string[] }[] = items;
    return found.flatMap(({ name, attention }) => (attention.includes(reason) ? name : [])).sort();
  }
}
