/**
 * The counters behind `grpc_server_*`: the `/v3` calls that this isolate has served, by tenant.
 * Each tenant needs a few hundred numbers, so only the most recently used tenants are kept.
 */

import type { Rpc } from '../../common/etcd/rpcs.ts';
import { GrpcCode, nameOfCode } from '../../common/protocol/errors.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import { codeOf } from './errors.ts';
import { endOf } from './stream-ends.ts';

/** In seconds, the same as in gRPC's library for Go. */
export const durationBounds = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10] as const;

const tenantsMax = 256;

export interface RpcCounts {
  readonly rpc: Rpc;
  started: number;
  /** Completed calls by the name of their gRPC code. */
  readonly handled: Map<string, number>;
  /** The duration histogram of unary calls. It has one more bucket than `durationBounds`. */
  readonly durations: number[];
  seconds: number;
  /** The counts of the same RPC for all tenants together, which are never forgotten. */
  readonly total: RpcCounts | null;
}

interface TenantCounts {
  readonly rpcs: Map<Rpc, RpcCounts>;
  readonly health: { success: number; failure: number };
}

const tenants = perIsolate(() => new RecentMap<string, TenantCounts>(tenantsMax));
const totals = perIsolate(() => new Map<Rpc, RpcCounts>());

/** Represents a successful call in a batch, which has no Response of its own. */
export const batchedSuccess = Symbol('answered');

/** Counts the beginning of a call, and returns a function that counts its end and passes the response on. */
export function countRpc(
  tenant: TenantId,
  rpc: Rpc,
): <T extends Response | typeof batchedSuccess>(response: T) => T {
  const { rpcs: counted } = countsFor(tenant);
  const counts =
    counted.get(rpc) ?? addRpc(counted, rpc, totals().get(rpc) ?? addRpc(totals(), rpc, null));
  counts.started += 1;
  if (counts.total) counts.total.started += 1;
  const startedAt = steadyMs();
  return (response) => {
    const end = response === batchedSuccess ? undefined : endOf(response);
    if (end === undefined) recordHandled(counts, nameOf(response), steadyMs() - startedAt);
    else
      void end.then((outcome) =>
        recordHandled(counts, outcome === 'gone' ? 'Canceled' : 'OK', null),
      );
    return response;
  };
}

export function countHealth(tenant: TenantId, isHealthy: boolean): void {
  countsFor(tenant).health[isHealthy ? 'success' : 'failure'] += 1;
}

export function countsOf(tenant: TenantId): TenantCounts {
  return tenants().get(tenant) ?? newCounts();
}

export const totalRpcCounts = (): RpcCounts[] => [...totals().values()];

function addRpc(to: Map<Rpc, RpcCounts>, rpc: Rpc, total: RpcCounts | null): RpcCounts {
  const durations = new Array<number>(durationBounds.length + 1).fill(0);
  const counts = { rpc, started: 0, handled: new Map(), durations, seconds: 0, total };
  to.set(rpc, counts);
  return counts;
}

function countsFor(tenant: TenantId): TenantCounts {
  const known = tenants().get(tenant);
  if (known !== undefined) return known;
  const counts = newCounts();
  tenants().set(tenant, counts);
  return counts;
}

function newCounts(): TenantCounts {
  return { rpcs: new Map(), health: { success: 0, failure: 0 } };
}

function recordHandled(counts: RpcCounts, code: string, tookMs: number | null): void {
  if (counts.total) recordHandled(counts.total, code, tookMs);
  counts.handled.set(code, (counts.handled.get(code) ?? 0) + 1);
  if (tookMs === null || counts.rpc.method.methodKind !== 'unary') return;
  const seconds = tookMs / 1_000;
  const at = durationBounds.findIndex((bound) => seconds <= bound);
  const bucket = at < 0 ? durationBounds.length : at;
  counts.durations[bucket] = (counts.durations[bucket] ?? 0) + 1;
  counts.seconds += seconds;
}

function nameOf(response: Response | typeof batchedSuccess): string {
  if (response === batchedSuccess || response.status < 400) return 'OK';
  return nameOfCode(codeOf(response) ?? GrpcCode.Unknown);
}
