/**
 * The half of the rig of failing callers (rig.ts) that runs in workerd. Each caller is a real
 * invocation, and disconnects and resets are real too. Lost messages, the limit on subrequests and
 * the end of `waitUntil` are emulated. All callers share one isolate.
 */
import { env as bindings, DurableObject } from 'cloudflare:workers';
import { AsyncLocalStorage } from 'node:async_hooks';
import { type KvNamespace, kvNamespace } from '../../../client/entries/kv.ts';
import { connect } from '../../../client/index.ts';
import { openStore } from '../../../src/embed/open-store.ts';
import service, { KV } from '../../../src/index.ts';
import { tooManyCalls } from '../platform-limits.ts';
import type { Fault, Report, Run } from './types.ts';

export interface Caller {
  readonly db: ReturnType<typeof connect>;
  readonly kv: KvNamespace;
  /** What `db` is connected to, for a client with other options. */
  readonly binding: Pick<ReturnType<typeof openStore>, 'fetch'>;
  readonly ctx: ExecutionContext | DurableObjectState;
  readonly request: Request;
}

type Programs = Readonly<Record<string, (caller: Caller, args: never) => unknown>>;

interface Invocation {
  readonly run: Run;
  readonly report: Report;
  isLeaving: boolean;
  hasLeft: boolean;
  abort(): void;
}

const real = bindings as unknown as {
  readonly RAFT_NODE: DurableObjectNamespace;
  readonly CALLER: DurableObjectNamespace;
  readonly SELF: Fetcher;
  readonly KV: Record<string, (...args: unknown[]) => Promise<unknown>>;
};
const invocations: Invocation[] = [];
const current = new AsyncLocalStorage<Invocation>();
let programs: Programs;

/** Unlike a shared promise, this does not depend on another request. */
export async function until(condition: () => unknown): Promise<void> {
  while (!condition()) await scheduler.wait(5);
}

/** Returns a function with which any program can make the current caller's visitor disconnect. */
export function disconnector(): () => void {
  const invocation = current.getStore() as Invocation;
  return () => {
    invocation.isLeaving = true;
  };
}

/** Makes `send` one of the current caller's calls, at which a fault can strike. */
export async function call<T>(send: () => Promise<T>): Promise<T> {
  const invocation = current.getStore();
  if (!invocation) return send();
  const { fault } = invocation.run;
  const number = ++invocation.report.calls;
  const isDue = fault?.kind === 'subrequests' ? number >= fault.call : number === fault?.call;
  if (!fault || !isDue) return send();
  if (fault.when === 'before') return strike(invocation, fault).then(send);
  const response = await send();
  if (fault.kind === 'loss' && response instanceof Response) await response.body?.cancel();
  await strike(invocation, fault);
  return response;
}

/** Aborts the current caller at once. */
export function reset(): void {
  const invocation = current.getStore() as Invocation;
  invocation.report.isStruck = true;
  invocation.abort();
}

async function strike(invocation: Invocation, { kind, call }: Fault): Promise<void> {
  invocation.report.isStruck = true;
  if (kind === 'loss') throw new Error('Network connection lost.');
  if (kind === 'subrequests') throw new Error(tooManyCalls[call % tooManyCalls.length]);
  if (kind !== 'reset') {
    invocation.isLeaving = true;
    await until(() => invocation.hasLeft);
    // The runtime cancels the request meanwhile, unless `waitUntil` keeps it.
    await scheduler.wait(10);
  }
  if (kind === 'disconnect') return;
  invocation.abort();
  await new Promise(() => {});
}

/** Its calls count against whichever caller makes them, so a module variable may hold its store. */
export const env = {
  ...real,
  RAFT_NODE: {
    idFromName: (name: string) => real.RAFT_NODE.idFromName(name),
    get: (...args: Parameters<DurableObjectNamespace['get']>) => ({
      fetch: (url: string, init?: RequestInit) =>
        call(() => real.RAFT_NODE.get(...args).fetch(url, init)),
    }),
  } as unknown as DurableObjectNamespace,
};

const boundService: Caller['binding'] = {
  fetch: (url, init) => call(() => real.SELF.fetch(url, init)),
};
const boundKv = new Proxy({} as KvNamespace, {
  get:
    (_, method: string) =>
    (...args: unknown[]) =>
      call(async () => real.KV[method]?.(...args)),
});

function reach({ via }: Run, ctx: ExecutionContext): Pick<Caller, 'binding' | 'kv'> {
  if (via === 'binding') return { binding: boundService, kv: boundKv };
  if (via === 'router')
    return {
      binding: { fetch: async (url, init) => service.fetch(new Request(url, init), env, ctx) },
      kv: new KV(ctx, env) as unknown as KvNamespace,
    };
  const binding = via === 'batch' ? openStore(env, 'default', { batch: true }) : openStore(env);
  return { binding, kv: kvNamespace(connect(binding)) };
}

async function invoke(request: Request, ctx: Caller['ctx']): Promise<Response> {
  const invocation = invocations[Number(request.headers.get('rig-invocation'))] as Invocation;
  const { run } = invocation;
  // workerd does not log a `retryable` error.
  const reason = Object.assign(new Error('the rig ended this caller'), { retryable: true });
  invocation.abort = () => ('storage' in ctx ? ctx.abort(reason.message) : ctx.abort(reason));
  // Timers do not keep a request alive, so this one fires only under `waitUntil`.
  if (!('storage' in ctx))
    void until(() => invocation.hasLeft).then(() =>
      setTimeout(invocation.abort, run.waitUntilMs ?? 30_000),
    );
  const { binding, kv } = reach(run, ctx as ExecutionContext);
  const caller = { db: connect(binding), kv, binding, ctx, request };
  try {
    const program = programs[run.program] as Programs[string];
    const value = await current.run(invocation, program, caller, run.args as never);
    return Response.json({ state: 'returned', value });
  } catch (error) {
    const { message, code, outcome } = Object(error);
    return Response.json({ state: 'threw', error: { message, code, outcome } });
  }
}

export class CallerObject extends DurableObject {
  override fetch(request: Request): Promise<Response> {
    return invoke(request, this.ctx);
  }
}

/** Plays the visitor of one caller. */
async function visit(run: Run): Promise<Report> {
  const report: Report = { state: 'ended', calls: 0, isStruck: false };
  const invocation = { run, report, isLeaving: false, hasLeft: false, abort() {} };
  const headers = { 'rig-invocation': String(invocations.push(invocation) - 1) };
  const inObject = run.inObject || run.fault?.kind === 'reset';
  const target = inObject ? real.CALLER.get(real.CALLER.newUniqueId()) : real.SELF;
  const controller = new AbortController();
  const leaveAtMs = Date.now() + (run.leaveAfterMs ?? Number.POSITIVE_INFINITY);
  void until(() => invocation.isLeaving || invocation.hasLeft || Date.now() >= leaveAtMs).then(() =>
    controller.abort(),
  );
  const result = await target
    .fetch('http://rig/', { headers, signal: controller.signal })
    .then((response) => response.json<Partial<Report>>())
    .catch((error) => {
      if (!report.isStruck && !controller.signal.aborted) throw error;
    });
  invocation.hasLeft = true;
  return { ...report, ...result };
}

/** Returns the Worker's handler, which also serves Quorate's API. */
export function handlerFor(given: Programs): ExportedHandler {
  programs = given;
  return {
    async fetch(request, _, ctx) {
      if (request.headers.has('rig-invocation')) return invoke(request, ctx);
      if (!request.url.endsWith('/rig')) return service.fetch(request, real, ctx);
      return Response.json(await Promise.all((await request.json<Run[]>()).map(visit)));
    },
  };
}
