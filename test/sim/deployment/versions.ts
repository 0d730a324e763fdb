/** An emulated Cloudflare whose objects each run today's Worker or the last release's, and can be restarted and cut off. */
import { transformSync } from 'esbuild';
import { type Bundle, bundleFile, compile } from '../../../bench/app/bundle.ts';
import { Cloud } from '../../../bench/app/cloud.ts';
import type { EmulatedObject, Instance } from '../../../bench/app/object.ts';
import { releasedScript } from '../../support/released-worker.ts';
import type { Bucket } from '../disaster.ts';

const present = await bundleFile('src/index.ts');
const released = compile(transformSync(releasedScript(), { format: 'cjs' }).code);

type Vars = Readonly<Record<string, string>>;
type Stub = { fetch(url: string, init?: RequestInit): Promise<Response> };

interface Env {
  readonly RAFT_NODE: { get(name: string, options?: object): Stub };
  readonly BACKUPS: Record<string, (...args: unknown[]) => Promise<unknown>>;
}

interface State {
  readonly storage: { sync(): Promise<void> };
  waitUntil(work: Promise<unknown>): void;
}

const retryable = (message: string) => Object.assign(new Error(message), { retryable: true });

/** The code that one object has loaded. After `stop`, none of it runs again. */
class Isolate {
  isStopped = false;
  readonly RaftNode: new (
    state: State,
    env: object,
  ) => Instance;
  private readonly open = new Set<(error: Error) => void>();

  constructor(bundle: Bundle, load: (bundle: Bundle) => Record<string, unknown>) {
    const guarded: Bundle = (globals) =>
      bundle({
        ...globals,
        setTimeout: (run, ms) => globals.setTimeout(() => this.isStopped || run(), ms),
      });
    this.RaftNode = load(guarded).RaftNode as never;
  }

  /** For a result that the object waits for. */
  receive<T>(result: Promise<T>): Promise<T> {
    return result.finally(() => this.isStopped && new Promise(() => {}));
  }

  /** For the object's own work, which fails when it stops. */
  serve<T>(work: T | Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    this.open.add(reject);
    Promise.resolve(work).then(resolve, reject);
    return promise.finally(() => this.open.delete(reject));
  }

  stop(): void {
    this.isStopped = true;
    for (const fail of this.open)
      fail(retryable('Durable Object reset because its code was updated.'));
  }
}

export class MixedCloud extends Cloud {
  /** Receives the names of the calling and the called object. */
  isBlocked: (from: string, to: string) => boolean = () => false;
  private vars: Vars = {};
  private isReleased: (name: string) => boolean = () => false;
  private readonly isolates = new Map<string, Isolate>();

  /** The routers get only `vars`. */
  constructor(bucket: Bucket, vars: Vars) {
    super({ bundle: present, classes: { RAFT_NODE: 'RaftNode' }, vars, bucket });
  }

  /** Restarts every object with these further variables. */
  deploy(vars: Vars, isReleased = this.isReleased): void {
    this.vars = vars;
    this.isReleased = isReleased;
    this.restart(() => true);
  }

  restart(isChosen: (name: string) => boolean): void {
    for (const [name, isolate] of this.isolates) if (isChosen(name)) isolate.stop();
  }

  protected override load(bundle: Bundle, owner: EmulatedObject | null) {
    if (owner === null) return super.load(bundle, owner);
    const { name } = owner;
    const currentIsolate = () => {
      if (this.isolates.get(name)?.isStopped !== false) {
        const code = this.isReleased(name) ? released : present;
        this.isolates.set(name, new Isolate(code, (each) => super.load(each, owner)));
      }
      return this.isolates.get(name) as Isolate;
    };
    const start = (isolate: Isolate, state: State, env: Env) =>
      new isolate.RaftNode(this.stateIn(isolate, state), this.envIn(isolate, name, env));
    function RaftNode(state: State, env: Env): Instance {
      const instances = new WeakMap<Isolate, Instance>();
      const serve = <T>(event: (instance: Instance) => T | Promise<T>) => {
        const isolate = currentIsolate();
        if (!instances.has(isolate)) instances.set(isolate, start(isolate, state, env));
        return isolate.serve(event(instances.get(isolate) as Instance));
      };
      // Cloudflare repeats an alarm that has failed.
      const alarm = (): unknown =>
        serve((instance) => instance.alarm()).catch((error) =>
          error.retryable ? alarm() : Promise.reject(error),
        );
      return { fetch: (request) => serve((instance) => instance.fetch(request)), alarm };
    }
    return { RaftNode };
  }

  private stateIn(isolate: Isolate, state: State): State {
    return {
      ...state,
      storage: { ...state.storage, sync: () => isolate.receive(state.storage.sync()) },
      waitUntil: (work) => state.waitUntil(isolate.serve(work).catch(() => {})),
    };
  }

  private envIn(isolate: Isolate, from: string, env: Env): object {
    const lost = () =>
      new Promise<never>((_, reject) =>
        this.world.schedule(10, () => reject(retryable('Network connection lost.'))),
      );
    const get = (to: string, options?: object): Stub => ({
      fetch: (url, init) =>
        isolate.receive(
          this.isBlocked(from, to) ? lost() : env.RAFT_NODE.get(to, options).fetch(url, init),
        ),
    });
    const methods = Object.entries(env.BACKUPS).map(([name, method]) => [
      name,
      (...args: unknown[]) => isolate.receive(method(...args)),
    ]);
    const bindings = { RAFT_NODE: { ...env.RAFT_NODE, get }, BACKUPS: Object.fromEntries(methods) };
    return { ...env, ...this.vars, ...bindings };
  }
}
