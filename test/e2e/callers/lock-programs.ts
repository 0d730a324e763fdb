/** The programs of locks.test.ts. They run in workerd. */
import { connect, type Duration, type Lock } from '../../../client/index.ts';
import { type Caller, call, disconnector } from '../../support/callers/worker.ts';

export interface Args {
  readonly name: string;
  readonly ttl?: Duration;
  readonly owner?: string;
  /** Passes `waitUntil` to the client. */
  readonly isKept?: boolean;
  /** The visitor disconnects at `giveUp`. */
  readonly isLeaving?: boolean;
}

export interface Trace {
  begun: number;
  finished: number;
  overlaps: number;
  readonly owners: string[];
}

const traces: Record<string, Trace> = {};

export function traceOf(_: unknown, name: string): Trace {
  traces[name] ??= { begun: 0, finished: 0, overlaps: 0, owners: [] };
  return traces[name];
}

const clientOf = ({ db, binding, ctx }: Caller, { isKept }: Args) =>
  isKept ? connect(binding, { waitUntil: (work) => ctx.waitUntil(work) }) : db;

/** Stands for a request to another service, during which a fault can strike. */
async function work({ name, owner = '' }: Args, held?: Lock): Promise<number> {
  const trace = traceOf(null, name);
  const turn = ++trace.begun;
  trace.owners.push(owner);
  await call(() => scheduler.wait(10));
  if (held?.isHeld && trace.begun !== turn) trace.overlaps += 1;
  await held?.put(`written/${name}/${held.token}`, held.token, { once: true });
  trace.finished += 1;
  return turn;
}

const leaving: (() => void)[] = [];

export function giveUp(): void {
  for (const disconnect of leaving.splice(0)) disconnect();
}

export function lock(caller: Caller, args: Args) {
  const { name, ttl, owner } = args;
  if (args.isLeaving) leaving.push(disconnector());
  return clientOf(caller, args).withLock(name, (held) => work(args, held), { ttl, owner });
}

export async function elect(caller: Caller, args: Args) {
  for await (const term of clientOf(caller, args).elect(args.name, '', { ttl: args.ttl }))
    return await work(args, term);
  throw new Error('the election ended without a term');
}

export function remember(caller: Caller, args: Args) {
  if (args.isLeaving) leaving.push(disconnector());
  return clientOf(caller, args).remember(args.name, () => work(args), { claimTtl: args.ttl });
}

const limits = { ttl: () => '1h' as const, wait: '1h', timeout: '1h' } as const;

/** Replaces the result 0. */
export function replace(caller: Caller, args: Args) {
  const options = { ...limits, claimTtl: args.ttl, reject: (result: number) => result === 0 };
  return clientOf(caller, args).remember(args.name, () => work(args), options);
}

/** Its work finishes only after it has timed out. */
export function timeOut(caller: Caller, args: Args) {
  const options = { ...limits, claimTtl: args.ttl, timeout: '20ms' } as const;
  const late = ({ signal }: { signal: AbortSignal }) =>
    new Promise((resolve) => signal.addEventListener('abort', () => resolve('late')));
  return clientOf(caller, args).remember(args.name, late, options);
}
