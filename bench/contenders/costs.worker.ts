/**
 * The deployed Worker, with the emulations' delays and a count of what Cloudflare bills (costs.ts).
 * `GET /usage` returns the totals of all tenants except the registry.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { type Region, roundTripMs } from '../../cli/commands/drill/assumed.ts';
import { systemTenant } from '../../src/common/protocol/member.ts';
import service, { RaftNode } from '../../src/index.ts';
import { cfOf, commitMs, type Usage } from '../support/cloudflare.ts';

type NodeEnv = ConstructorParameters<typeof RaftNode>[1];

const routerRegion = 'weur';
/** The first call to an object places it. */
const regionsById = new Map<string, Region>();

const total: Usage = { workerRequests: 0, objectRequests: 0, rowsWritten: 0, billedMs: 0 };

/** An object is billed for duration while it has a request, a call or a timer pending. */
class Bill {
  readonly usage: Usage;
  private readonly pending = new Set<unknown>();
  private since = 0;
  private confirmedAt = 0;

  constructor(usage: Usage) {
    this.usage = usage;
  }

  wrote(rows: number): void {
    this.usage.rowsWritten += rows;
    if (rows > 0) this.confirmedAt = Date.now() + commitMs;
  }

  /** The output gate: calls and responses wait until the earlier writes are confirmed. */
  async confirmed(): Promise<void> {
    if (this.confirmedAt > Date.now()) await sleep(this.confirmedAt - Date.now());
  }

  /** Bills an event until its response can leave. */
  serve<T>(requests: number, handle: () => T | Promise<T>): Promise<T> {
    this.usage.objectRequests += requests;
    return this.during(async () => {
      const result = await handle();
      await this.confirmed();
      return result;
    });
  }

  open(work: unknown): void {
    if (this.pending.size === 0) this.since = Date.now();
    this.pending.add(work);
  }

  close(work: unknown): void {
    if (this.pending.delete(work) && this.pending.size === 0)
      this.usage.billedMs += Date.now() - this.since;
  }

  async during<T>(work: () => T | Promise<T>): Promise<T> {
    this.open(work);
    try {
      return await currentBill.run(this, work);
    } finally {
      this.close(work);
    }
  }
}

const currentBill = new AsyncLocalStorage<Bill>();
const setPlainTimeout = setTimeout.bind(globalThis);
const clearPlainTimeout = clearTimeout.bind(globalThis);
const sleep = (ms: number) => new Promise<void>((resolve) => setPlainTimeout(() => resolve(), ms));

Object.assign(globalThis, {
  setTimeout(callback: (...args: unknown[]) => void, ms?: number, ...args: unknown[]) {
    const bill = currentBill.getStore();
    const timer = setPlainTimeout(() => {
      bill?.close(timer);
      callback(...args);
    }, ms);
    bill?.open(timer);
    return timer;
  },
  clearTimeout(timer: number) {
    currentBill.getStore()?.close(timer);
    clearPlainTimeout(timer);
  },
});

/** Delays each call to a member, and its response, by the distance from `region`. */
function withDelay<Env extends Pick<NodeEnv, 'RAFT_NODE'>>(env: Env, region: Region): Env {
  const members = env.RAFT_NODE as DurableObjectNamespace;
  const get = (id: DurableObjectId, { locationHint = region } = {}): Pick<Fetcher, 'fetch'> => ({
    fetch(...request) {
      const target = regionsById.get(String(id)) ?? locationHint;
      regionsById.set(String(id), target);
      const oneWayMs = roundTripMs(region, target) / 2;
      const call = async () => {
        await currentBill.getStore()?.confirmed();
        await sleep(oneWayMs);
        const response = await members.get(id).fetch(...request);
        await sleep(oneWayMs);
        return response;
      };
      return currentBill.getStore()?.during(call) ?? call();
    },
  });
  return { ...env, RAFT_NODE: { get, idFromName: (name: string) => members.idFromName(name) } };
}

function countRows({ storage }: DurableObjectState, bill: Bill): void {
  const exec = storage.sql.exec.bind(storage.sql);
  const setAlarm = storage.setAlarm.bind(storage);
  storage.sql.exec = ((query, ...bindings) => {
    const cursor = exec(query, ...bindings);
    bill.wrote(cursor.rowsWritten);
    return cursor;
  }) as typeof exec;
  storage.setAlarm = (at) => {
    bill.usage.rowsWritten += 1;
    return setAlarm(at);
  };
}

export class BilledNode extends RaftNode {
  private readonly bill: Bill;

  constructor(state: DurableObjectState, env: NodeEnv) {
    const usage = state.id.name?.startsWith(`${systemTenant}/`) ? { ...total } : total;
    const bill = new Bill(usage);
    countRows(state, bill);
    super(state, withDelay(env, regionsById.get(String(state.id)) ?? routerRegion));
    this.bill = bill;
  }

  override fetch(request: Request): Promise<Response> {
    return this.bill.serve(1, () => super.fetch(request));
  }

  override alarm(): Promise<void> {
    return this.bill.serve(1, () => super.alarm());
  }

  override webSocketMessage(socket: WebSocket, message: string | ArrayBuffer): Promise<void> {
    return this.bill.serve(1 / 20, () => super.webSocketMessage(socket, message));
  }
}

let routerEnv: NodeEnv | undefined;

export default {
  fetch(request: Request, env: NodeEnv, context: ExecutionContext) {
    if (new URL(request.url).pathname === '/usage') return Response.json(total);
    total.workerRequests += 1;
    routerEnv ??= withDelay(env, routerRegion);
    return service.fetch(new Request(request, { cf: cfOf[routerRegion] }), routerEnv, context);
  },
};
