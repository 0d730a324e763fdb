/** Reads and writes of a tenant with replicas, through the client library and the router of each region. */

import { roundTripMs } from '../../cli/commands/drill/assumed.ts';
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';
import { median } from '../support/statistics.ts';
import { type ClientRegion, clientRegions, Deployment, replicas } from './deployment.ts';
import { table } from './tables.ts';

const readsPerSecond = 5;
const writeEveryMs = 10_000;
/** A request that takes less time than the shortest round trip between regions has not waited for one. */
const localMs = roundTripMs('weur', 'eeur');

export interface Sample {
  /** Latencies by the client's region. */
  readonly ms: Record<ClientRegion, number[]>;
  /** Calls to Durable Objects, from routers and between members. */
  calls: number;
}

const labels = {
  linearizable: 'Linearizable read',
  session: 'Session read',
  ownWrite: "Session read right after the client's write",
  write: 'Write',
  local: 'Linearizable read with `local_reads`',
  localAfterIdle: 'The same, without a lease',
  localWrite: 'Write with `local_reads`',
  firstRead: "A new router's first read",
  firstReadAfterIdle: "The same, if the registry's replica has no recent proof",
  localFirstRead: "A new router's first read with `local_reads`",
};

export type Measured = Record<keyof typeof labels, Sample>;

export async function measureReads(seed: number, seconds: number): Promise<Measured> {
  const deployment = new Deployment(seed, { REGISTRY_REPLICAS: replicas.join() });
  const { world } = deployment;
  await deployment.configure('acme', { replicas });
  const { token } = await deployment.operate('POST', '/t/acme/v1/tokens', { scope: 'write' });
  const client = (region: ClientRegion, options: ConnectOptions = {}) =>
    connect(deployment.newRouter(region), { tenant: 'acme', token, ...options });
  const sessionClient = (region: ClientRegion) => client(region, { consistency: 'session' });
  const run = new Workloads(deployment);
  await world.settle(client('weur').put('key', 'value'));
  await world.pass(writeEveryMs);

  const firstReadAfterIdle = await run.once((region) => sessionClient(region).get('key'));
  const firstRead = await run.once((region) => sessionClient(region).get('key'));
  const plain = await run.connect(client);
  const sessions = await run.connect(sessionClient);
  const linearizable = await run.once((region) => plain[region].get('key'));
  const session = await run.mixed(sessions, seconds);
  const put = (clients: Clients) => (region: ClientRegion) => clients[region].put('key', region);
  const ownWrite = await run.once((region) => sessions[region].get('key'), put(sessions));
  const write = await run.once(put(sessions));

  await deployment.configure('acme', { local_reads: true });
  const readers = await run.connect(client);
  const local = await run.mixed(readers, seconds);
  // Another instance keeps the member's lease and the registry's proof current.
  const localFirstRead = await run.once(
    (region) => client(region).get('key'),
    async (region) => {
      await client(region).get('key');
      await deployment.sleep(1_000);
    },
  );
  const takeLease = async (db: Client) => {
    await db.get('key');
    await deployment.sleep(500);
  };
  const localWrite = await run.once(put(readers), () =>
    Promise.all(Object.values(readers).map(takeLease)),
  );
  await world.pass(5_000);
  const localAfterIdle = await run.once((region) => readers[region].get('key'));
  return {
    linearizable,
    session,
    ownWrite,
    write,
    firstRead,
    firstReadAfterIdle,
    local,
    localAfterIdle,
    localWrite,
    localFirstRead,
  };
}

type Clients = Record<ClientRegion, Client>;
type Request = (region: ClientRegion) => Promise<unknown>;

class Workloads {
  private readonly deployment: Deployment;

  constructor(deployment: Deployment) {
    this.deployment = deployment;
  }

  private async time(into: number[], request: Promise<unknown>): Promise<void> {
    const { world } = this.deployment;
    const startedMs = world.now;
    await request;
    into.push(world.now - startedMs);
  }

  /** One client for each region, whose router instance has already served a read. */
  async connect(create: (region: ClientRegion) => Client): Promise<Clients> {
    const clients = Object.fromEntries(
      clientRegions.map((item) => [item, create(item)]),
    ) as Clients;
    await this.once((region) => clients[region].get('key'));
    return clients;
  }

  /** One request from each region, a second apart. `prepare` runs before each, and is not measured. */
  async once(request: Request, prepare?: Request): Promise<Sample> {
    const { world } = this.deployment;
    const measured = newSample();
    for (const region of clientRegions) {
      if (prepare) await world.settle(prepare(region));
      const before = this.deployment.calls;
      await world.settle(this.time(measured.ms[region], request(region)));
      await world.pass(1_000);
      measured.calls += this.deployment.calls - before;
    }
    return measured;
  }

  /** Reads arrive at random times in every region, while another client in `weur` writes. The writes' calls count too. */
  async mixed(clients: Clients, seconds: number): Promise<Sample> {
    const { deployment } = this;
    const { world } = deployment;
    const endMs = world.now + seconds * 1_000;
    const measured = newSample();
    const before = deployment.calls;
    const writer = connect(deployment.admin, { tenant: 'acme', token: 'secret' });
    const repeat = async (gapMs: () => number, request: () => Promise<unknown>) => {
      const requests: Promise<unknown>[] = [];
      for (; world.now < endMs; await deployment.sleep(gapMs())) requests.push(request());
      await Promise.all(requests);
    };
    const randomGapMs = () => (-Math.log(1 - world.random()) * 1_000) / readsPerSecond;
    const reads = clientRegions.map((region) =>
      repeat(randomGapMs, () => this.time(measured.ms[region], clients[region].get('key'))),
    );
    const writes = repeat(
      () => writeEveryMs,
      () => writer.put('key', String(world.now)),
    );
    await world.settle(Promise.all([...reads, writes]));
    measured.calls = deployment.calls - before;
    return measured;
  }
}

function newSample(): Sample {
  const ms = Object.fromEntries(clientRegions.map((region) => [region, [] as number[]]));
  return { ms: ms as Sample['ms'], calls: 0 };
}

/** The share of requests that took no round trip between regions. */
export function localShare({ ms }: Sample): number {
  const all = Object.values(ms).flat();
  return all.filter((item) => item < localMs).length / all.length;
}

export function readsTable(measured: Measured): string {
  const rows = Object.entries(labels).map(([name, label]) => {
    const sample = measured[name as keyof Measured];
    const medians = clientRegions.map((region) => median(sample.ms[region]).toFixed(0));
    const calls = sample.calls / Object.values(sample.ms).flat().length;
    return [label, ...medians, `${(100 * localShare(sample)).toFixed(1)}%`, calls.toFixed(1)];
  });
  return table(['Request', ...clientRegions, 'Within the region', 'Calls'], rows);
}
