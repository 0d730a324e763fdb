/**
 * Emulates Cloudflare in virtual time, for whole Workers: isolates and Durable Objects in several regions.
 * Unlike test/sim/fleet.ts, it runs a bundle as it would be deployed, so it can run any application.
 * It has no WebSockets.
 */

import { type Region, roundTripMs } from '../../cli/commands/drill/assumed.ts';
import type { Bucket } from '../../test/sim/disaster.ts';
import { runOnClockOf } from '../../test/sim/virtual-clock.ts';
import { World } from '../../test/sim/world.ts';
import { depthMax, tooDeep } from '../../test/support/platform-limits.ts';
import { cfOf, idealDelays, type Usage } from '../support/cloudflare.ts';
import type { Bundle } from './bundle.ts';
import { EmulatedObject, type Instance } from './object.ts';
import { EmulatedSql } from './storage.ts';

export type Origin = keyof typeof cfOf;
export const origins = Object.keys(cfOf) as Origin[];

export interface Deployment {
  readonly bundle: Bundle;
  /** The class of each Durable Object binding. */
  readonly classes: Readonly<Record<string, string>>;
  readonly vars?: Readonly<Record<string, unknown>>;
  /** Bound as `BACKUPS`. */
  readonly bucket?: Bucket;
}

/** Sends a request to one isolate of a Worker. */
export type Isolate = (path: string, init?: RequestInit) => Promise<Response>;

/** A call that waits for a connection has taken its place in a chain before that. */
export type CallInit = RequestInit & { readonly chain?: { depth: number } };

interface Handler {
  fetch(request: Request, env: object, ctx: object): Promise<Response>;
}

class Entrypoint {
  readonly ctx: object;
  readonly env: object;

  constructor(ctx: object, env: object) {
    this.ctx = ctx;
    this.env = env;
  }
}

/** No request is canceled, so its background work always continues. */
const waitUntil = () => {};
export const runtime = { DurableObject: Entrypoint, WorkerEntrypoint: Entrypoint, waitUntil };

export class Cloud {
  readonly world = new World(1);
  readonly usage: Usage = { workerRequests: 0, objectRequests: 0, rowsWritten: 0, billedMs: 0 };
  delays = idealDelays;
  /** The greatest depth that a chain of calls has reached. */
  deepestCall = 0;
  /** Keyed by binding and name. */
  readonly objects = new Map<string, EmulatedObject>();
  /** Receives the names of both objects of each call. A Worker's name is empty. */
  onCall: (from: string, to: string) => void = () => {};
  /** Selects objects that never respond, and are not created. */
  protected isSilent: (name: string) => boolean = () => false;
  protected aliasOf = (name: string) => name;
  private readonly deployment: Deployment;

  constructor(deployment: Deployment) {
    this.deployment = deployment;
    runOnClockOf(this.world);
  }

  /** Another bundle is another Worker with the same bindings. */
  newIsolate(region: Origin, bundle = this.deployment.bundle): Isolate {
    const handler = this.load(bundle, null).default as Handler;
    const env = this.envOf(region, null);
    return async (path, init) => {
      this.usage.workerRequests += 1;
      const request = new Request(`https://app${path}`, init);
      return handler.fetch(Object.assign(request, { cf: cfOf[region] }), env, { waitUntil });
    };
  }

  /** The totals of all objects so far, including the deletes that their writes will cause. */
  readUsage(): Usage {
    let deletes = 0;
    for (const object of this.objects.values()) {
      object.updateBill();
      deletes += object.sql.pendingDeletes;
    }
    return { ...this.usage, rowsWritten: this.usage.rowsWritten + deletes };
  }

  /** Frees the databases. */
  close(): void {
    for (const { sql } of this.objects.values()) sql.close();
  }

  protected databaseOf(_name: string): EmulatedSql {
    return new EmulatedSql();
  }

  /** Each object has its own isolate, so that its timers are billed to it. */
  protected load(bundle: Bundle, owner: EmulatedObject | null) {
    return bundle({
      require: () => runtime,
      performance: { now: () => Date.now() },
      setTimeout: (run, ms = 0) => {
        const done = owner?.stayAwake();
        const timer = this.world.schedule(ms, () => {
          done?.();
          run();
        });
        return () => {
          done?.();
          timer.cancelled = true;
        };
      },
      clearTimeout: (cancel: (() => void) | undefined) => cancel?.(),
    });
  }

  protected envOf(region: Region, caller: EmulatedObject | null): object {
    const namespaceOf = (binding: string) => ({
      idFromName: (name: string) => this.aliasOf(name),
      get: (name: string, { locationHint = region }: { locationHint?: Region } = {}) => ({
        fetch: (url: string, init?: RequestInit) =>
          this.isSilent(name)
            ? new Promise<Response>(() => {})
            : this.call(caller, region, this.objectOf(binding, name, locationHint), url, init),
      }),
    });
    const { classes, vars, bucket } = this.deployment;
    const bindings = Object.keys(classes).map((binding) => [binding, namespaceOf(binding)]);
    const backups = bucket && { BACKUPS: bucket.binding(() => this.waitForBucket(caller)) };
    return { ...vars, ...backups, ...Object.fromEntries(bindings) };
  }

  /** workerd gives a call to the caller's newest event only when the output gate opens, so `depth` is set then. */
  protected chainOf(caller: EmulatedObject | null): { depth: number } {
    const chain = { depth: 1 };
    caller?.whenConfirmed(() => {
      chain.depth = caller.depth + 1;
      this.deepestCall = Math.max(this.deepestCall, chain.depth);
    });
    return chain;
  }

  private waitForBucket(caller: EmulatedObject | null): Promise<void> {
    const { bucketMs } = this.delays;
    return new Promise<void>((resolve) => {
      if (caller) caller.afterWork(bucketMs, resolve);
      else this.world.schedule(bucketMs, resolve);
    }).finally(caller?.stayAwake());
  }

  /** The first call decides where an object runs. */
  protected objectOf(binding: string, name: string, region: Region): EmulatedObject {
    const known = this.objects.get(`${binding} ${name}`);
    if (known) return known;
    const sql = this.databaseOf(name);
    const object = new EmulatedObject(this, name, region, (state) => new Class(state, env), sql);
    const { bundle, classes } = this.deployment;
    const Class = this.load(bundle, object)[String(classes[binding])] as new (
      state: object,
      env: object,
    ) => Instance;
    const env = this.envOf(region, object);
    this.objects.set(`${binding} ${name}`, object);
    return object;
  }

  private call(
    caller: EmulatedObject | null,
    from: Region,
    target: EmulatedObject,
    url: string,
    { signal, chain = this.chainOf(caller), ...init }: CallInit = {},
  ): Promise<Response> {
    this.onCall(caller?.name ?? '', target.name);
    const oneWayMs = roundTripMs(from, target.region) / 2;
    const request = new Request(url, init);
    const response = new Promise<Response>((resolve, reject) => {
      signal?.addEventListener('abort', () => reject(signal.reason));
      const arrive = () => {
        if (chain.depth > depthMax) return reject(new Error(tooDeep));
        return target
          .serve((instance) => instance.fetch(request), chain.depth)
          .then(
            (reply) => target.afterWork(oneWayMs, () => resolve(reply)),
            (error) => target.afterWork(oneWayMs, () => reject(error)),
          );
      };
      if (caller) caller.afterWork(oneWayMs, arrive);
      else this.world.schedule(oneWayMs, arrive);
    });
    return caller ? response.finally(caller.stayAwake()) : response;
  }
}
