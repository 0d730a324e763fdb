/**
 * Emulates the loss of a region under many active stores, and counts the registry's work. Each phase lasts two minutes.
 * Usage: node --max-semi-space-size=64 bench/region-loss.ts [--stores 300] [--every SECONDS] [--region enam] [--release]
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { parseArgs } from 'node:util';
import { transformSync } from 'esbuild';
import type { Region } from '../cli/commands/drill/assumed.ts';
import { releasedScript } from '../test/support/released-worker.ts';
import { type Bundle, bundleFile, compile, type Globals } from './app/bundle.ts';
import { Cloud } from './app/cloud.ts';
import type { EmulatedObject } from './app/object.ts';

const { values } = parseArgs({
  options: {
    stores: { type: 'string', default: '300' },
    every: { type: 'string', default: '60' },
    region: { type: 'string', default: 'enam' },
    release: { type: 'boolean' },
  },
});
const [stores, everyMs] = [Number(values.stores), 1_000 * Number(values.every)];
const bundle = values.release
  ? compile(transformSync(releasedScript(), { format: 'cjs' }).code)
  : await bundleFile('src/index.ts');

const newCounts = () => ({
  writes: 0,
  failedWrites: 0,
  calls: 0,
  alerts: 0,
  recoveries: 0,
  failedProbes: 0,
  signUpMs: 0,
  lookupMs: 0,
});
let counts = newCounts();
let isLost = false;

const running = new AsyncLocalStorage<Globals>();
const sharedModules = new Map<Region, ReturnType<Bundle>>();

class Outage extends Cloud {
  /** The stores of a region share an isolate, because one for each object would take gigabytes. */
  protected override load(code: Bundle, owner: EmulatedObject | null) {
    if (owner === null || isRegistry(owner.name)) return super.load(code, owner);
    return super.load((own) => {
      const setTimeout: Globals['setTimeout'] = (run, ms) =>
        (running.getStore() ?? own).setTimeout(AsyncLocalStorage.bind(run), ms);
      const shared = sharedModules.get(owner.region) ?? code({ ...own, setTimeout });
      sharedModules.set(owner.region, shared);
      const serve = owner.serve.bind(owner);
      owner.serve = (event) => serve((instance) => running.run(own, event, instance));
      return shared;
    }, owner);
  }

  protected override envOf(region: Region, caller: EmulatedObject | null): object {
    type Stub = Pick<typeof globalThis, 'fetch'>;
    const env = super.envOf(region, caller) as { RAFT_NODE: { get(...args: unknown[]): Stub } };
    const get = (name: string, options: unknown): Stub => ({
      fetch: (url, init) => {
        const ends: unknown[] = [region, this.objects.get(`RAFT_NODE ${name}`)?.region];
        if (!isLost || !ends.includes(values.region))
          return env.RAFT_NODE.get(name, options).fetch(url, init);
        const error = Object.assign(new Error('Network connection lost.'), { retryable: true });
        return sleep(50).then(() => Promise.reject(error));
      },
    });
    return { ...env, RAFT_NODE: { ...env.RAFT_NODE, get } };
  }
}

async function receiveAlert(_: string, { body }: RequestInit): Promise<Response> {
  counts[JSON.parse(String(body)).data.attention.length > 0 ? 'alerts' : 'recoveries'] += 1;
  return sleep(100).then(() => new Response());
}

Object.assign(globalThis, { fetch: receiveAlert });

const vars = {
  API_TOKEN: 'secret',
  LOCATION_HINTS: '1=weur,2=eeur,3=enam',
  ALERT_URL: 'https://pager.example/',
};
const cloud = new Outage({ bundle, classes: { RAFT_NODE: 'RaftNode' }, vars });
const { world } = cloud;
world.now = Date.parse('2027-01-01T12:00Z');
const sleep = (ms: number) => new Promise<void>((resolve) => world.schedule(ms, resolve));
const isRegistry = (name: string) => name.startsWith('_system');
cloud.onCall = (from, to) => {
  if (from !== '' && !isRegistry(from) && isRegistry(to)) counts.calls += 1;
};
const router = cloud.newIsolate('apac');

async function send(method: string, path: string, body?: unknown): Promise<boolean> {
  const headers = { authorization: 'Bearer secret' };
  return (await router(path, { method, headers, body: JSON.stringify(body) ?? null })).ok;
}

async function write(store: number): Promise<void> {
  const isWritten = await send('PUT', `/t/s${store}/v1/kv/k`, 1);
  counts[isWritten ? 'writes' : 'failedWrites'] += 1;
}

/** Records the longest time that such a request takes. */
async function probe(kind: 'signUpMs' | 'lookupMs', ...request: Parameters<typeof send>) {
  const startMs = world.now;
  if (!(await send(...request))) counts.failedProbes += 1;
  counts[kind] = Math.max(counts[kind], Math.round(world.now - startMs));
}

for (let store = 0; store < stores; store += 1) {
  if (!(await world.settle(send('PUT', `/admin/tenants/s${store}`, { size: 3 }))))
    throw new Error(`store ${store} was not created`);
  await world.settle(write(store));
}
for (let store = 0; store < stores; store += 1)
  setTimeout(() => setInterval(() => void write(store), everyMs), (store * everyMs) / stores);
await world.pass(everyMs);
const elsewhere = { size: 3, regions: ['apac', 'oc', 'wnam'] };
setInterval(
  () => void probe('signUpMs', 'PUT', `/admin/tenants/n${Date.now()}`, elsewhere),
  20_000,
);
setInterval(() => void probe('lookupMs', 'GET', '/admin/tenants/s0'), 5_000);

const phases = { before: false, lost: true, 'still lost': true, back: false };
for (const [phase, lost] of Object.entries(phases)) {
  [counts, isLost] = [newCounts(), lost];
  const registry = [...cloud.objects.values()].filter(({ name }) => isRegistry(name));
  for (const member of registry) member.longestWaitMs = 0;
  await world.pass(120_000);
  const queueMs = Math.round(Math.max(...registry.map(({ longestWaitMs }) => longestWaitMs)));
  console.log(phase, JSON.stringify({ ...counts, queueMs }));
}
