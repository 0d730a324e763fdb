/** The rate and concurrency of tasks, and their effect on puts. Each object has six connections for all its calls. */
import type { Region } from '../../cli/commands/drill/assumed.ts';
import { ConnectionPool } from '../../test/support/platform-limits.ts';
import { bundleFile } from './bundle.ts';
import { type CallInit, Cloud } from './cloud.ts';
import type { EmulatedObject } from './object.ts';
import type { TaskBindings } from './tasks.worker.ts';

interface Namespace {
  get(
    name: string,
    options?: object,
  ): { fetch(url: string, init?: RequestInit): Promise<Response> };
}

const bundle = await bundleFile('bench/app/tasks.worker.ts');
const putEveryMs = 250;

class TaskCloud extends Cloud {
  done = 0;
  lastDoneMs = 0;
  requests = 0;
  mostRequests = 0;

  protected override envOf(region: Region, caller: EmulatedObject | null): object {
    const env = super.envOf(region, caller) as { RAFT_NODE: Namespace };
    if (!caller) return env;
    const pool = new ConnectionPool();
    const get: Namespace['get'] = (...target) => ({
      fetch: (url, init) => {
        const sent: CallInit = { ...init, chain: this.chainOf(caller) };
        return pool.run(() => env.RAFT_NODE.get(...target).fetch(url, sent), init?.signal);
      },
    });
    const request = async (ms: number) => {
      this.mostRequests = Math.max(this.mostRequests, ++this.requests);
      await new Promise<void>((resolve) => this.world.schedule(ms, resolve));
      this.requests -= 1;
    };
    const bindings: TaskBindings = {
      REQUEST: (ms, signal) => pool.run(() => request(ms), signal).finally(caller.stayAwake()),
      DONE: () => {
        this.done += 1;
        this.lastDoneMs = Date.now();
      },
    };
    return { ...env, ...bindings, RAFT_NODE: { ...env.RAFT_NODE, get } };
  }
}

/** `count` calls of the function fall due together. A Worker puts a key four times a second until they have run, or for `forMs`. */
export async function measureTasks(name: string, count: number, forMs = Infinity) {
  const vars = { LOCATION_HINTS: '1=weur,2=eeur,3=enam' };
  const cloud = new TaskCloud({ bundle, classes: { RAFT_NODE: 'RaftNode' }, vars });
  const { world } = cloud;
  await world.pass(Date.UTC(2027, 0));
  const isolate = cloud.newIsolate('weur');
  const send = async (path: string) => {
    const sentMs = Date.now();
    const { status } = await world.settle(isolate(path));
    if (status !== 200) throw new Error(`${path} returned ${status}`);
    return Date.now() - sentMs;
  };
  const at = Date.now() + 600_000;
  for (let from = 0; from < count; from += 100)
    await send(`/schedule/${name}/${from}/${Math.min(count, from + 100)}/${at}`);
  // The first put wakes the tenant, and is not measured.
  await world.pass(at - 1_000 - Date.now());
  await send('/put');
  await world.pass(at - Date.now());
  let slowestPutMs = 0;
  while (Date.now() < at + forMs && (count === 0 || cloud.done < count)) {
    slowestPutMs = Math.max(slowestPutMs, await send('/put'));
    await world.pass(putEveryMs);
  }
  cloud.close();
  const perSecond = (1_000 * cloud.done) / (cloud.lastDoneMs - at);
  return { perSecond, atOnce: cloud.mostRequests, slowestPutMs };
}
