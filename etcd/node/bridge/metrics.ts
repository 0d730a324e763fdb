/** The bridge's own metrics, with the names of Go's gRPC servers, which etcd has too. */

import {
  ServerInterceptingCall,
  type ServerInterceptor,
  ServerListenerBuilder,
} from '@grpc/grpc-js';
import { Counter, collectDefaultMetrics, Gauge, Registry } from '@prometheus-io/client';
import { rpcLabels, rpcs } from '../../../src/common/etcd/rpcs.ts';
import { GrpcCode, nameOfCode } from '../../../src/common/protocol/errors.ts';
import { logThrottle } from '../../../src/common/util/log-throttle.ts';
import { streamOf } from './grpc/frames.ts';

/** Counts the calls of one RPC. */
export interface CallCounter {
  begin(): void;
  end(code: GrpcCode | 'OK'): void;
}

type Labels = keyof ReturnType<typeof rpcLabels>;

/** Why the bridge closed a connection. */
export type RefusalReason = 'certificate' | 'error' | 'limit' | 'pings' | 'silent' | 'tls';

/** The minimum time between two log lines about connections refused for the same reason. */
const logIntervalMs = 10_000;

export class Metrics {
  readonly registry = new Registry();
  private readonly refusals: Counter<'reason'>;
  private readonly connections: Gauge;
  private readonly mayLog = logThrottle(logIntervalMs);
  private readonly byRpc = new Map(rpcs.map(({ name }) => [name, new RpcCounts()]));

  constructor(countConnections: () => number) {
    const registers = [this.registry];
    const labelNames: Labels[] = ['grpc_service', 'grpc_method', 'grpc_type'];
    // Incrementing a counter of the library is too slow to do for every call, so the totals are copied
    // at collection time.
    const started = new Counter({
      name: 'grpc_server_started_total',
      help: 'Number of gRPC calls started.',
      labelNames,
      registers,
      collect: () => {
        started.reset();
        for (const [labels, counts] of this.usedRpcs()) started.inc(labels, counts.started);
      },
    });
    const handled = new Counter({
      name: 'grpc_server_handled_total',
      help: 'Number of gRPC calls completed, by status code.',
      labelNames: [...labelNames, 'grpc_code'],
      registers,
      collect: () => {
        handled.reset();
        for (const [labels, counts] of this.usedRpcs())
          for (const [code, count] of counts.handled)
            handled.inc({ ...labels, grpc_code: code }, count);
      },
    });
    const open = new Gauge({
      name: 'quorate_bridge_open_calls',
      help: 'Number of calls and streams in progress.',
      labelNames,
      registers,
      collect: () => {
        for (const [labels, counts] of this.usedRpcs()) open.set(labels, counts.open);
      },
    });
    this.refusals = new Counter({
      name: 'quorate_bridge_refused_connections_total',
      help: 'Number of connections that the bridge has refused, by reason.',
      labelNames: ['reason'],
      registers,
    });
    this.connections = new Gauge({
      name: 'quorate_bridge_open_connections',
      help: 'Number of open client connections.',
      registers,
      collect: () => this.connections.set(countConnections()),
    });
  }

  /** Adds the process's resource metrics, which cost a timer every 10 ms. */
  countProcess(): void {
    collectDefaultMetrics({ register: this.registry });
  }

  /** Counts a refused connection, and logs it unless it has just logged another one. */
  readonly refused = (reason: RefusalReason, client: string | undefined, why: string): void => {
    this.refusals.inc({ reason });
    if (!this.mayLog(why)) return;
    console.error(`quorate bridge: refused a connection from ${client ?? 'a client'}: ${why}`);
  };

  /** `rpc` is the name of an etcd RPC, `/{package}.{service}/{method}`. */
  counted(rpc: string): CallCounter {
    const counts = this.byRpc.get(rpc);
    if (counts === undefined) throw new Error(`Unknown RPC: ${rpc}`);
    return counts;
  }

  private usedRpcs(): [Record<Labels, string>, RpcCounts][] {
    return rpcs.flatMap((rpc) => {
      const counts = this.byRpc.get(rpc.name);
      return counts?.started ? [[rpcLabels(rpc), counts]] : [];
    });
  }

  /** Counts the calls that grpc-js serves. */
  readonly interceptor: ServerInterceptor = ({ path }, call) => {
    const counts = this.byRpc.get(path);
    if (!counts) return new ServerInterceptingCall(call);
    let hasEnded = false;
    const ended = (code: GrpcCode) => {
      if (hasEnded) return;
      hasEnded = true;
      counts.end(code === (0 as GrpcCode) ? 'OK' : code);
    };
    const listener = new ServerListenerBuilder()
      // The call is counted only here, because a call that was cancelled earlier would never be
      // counted as ended.
      .withOnReceiveMetadata((metadata, next) => {
        counts.begin();
        next(metadata);
      })
      // Also runs when grpc-js ended the call itself: at its deadline, or because of what the
      // client sent.
      .withOnCancel(() => ended(codeSent(call) ?? GrpcCode.Canceled))
      .build();
    return new ServerInterceptingCall(call, {
      start: (next) => next(listener),
      sendStatus: (status, next) => {
        ended(status.code as GrpcCode);
        next(status);
      },
    });
  };
}

/** Returns null if no status code was sent to the client. */
function codeSent(call: Parameters<ServerInterceptor>[1]): GrpcCode | null {
  const { sentTrailers, sentHeaders } = streamOf(call);
  const code = sentTrailers?.['grpc-status'] ?? sentHeaders?.['grpc-status'];
  return code === undefined ? null : (Number(code) as GrpcCode);
}

class RpcCounts implements CallCounter {
  started = 0;
  open = 0;
  readonly handled = new Map<string, number>();

  begin(): void {
    this.started += 1;
    this.open += 1;
  }

  end(code: GrpcCode | 'OK'): void {
    this.open -= 1;
    const name = code === 'OK' ? code : nameOfCode(code);
    this.handled.set(name, (this.handled.get(name) ?? 0) + 1);
  }
}
