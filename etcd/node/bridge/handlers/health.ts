/**
 * Serves grpc.health.v1. The status is SERVING while the target responds as a Quorate service. No
 * member is contacted, so a load balancer that checks every second keeps no tenant awake.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { handleServerStreamingCall, handleUnaryCall } from '@grpc/grpc-js';
import { rpcs } from '../../../../src/common/etcd/rpcs.ts';
import {
  HealthCheckRequestSchema,
  HealthCheckResponse_ServingStatus,
  HealthCheckResponseSchema,
} from '../../../../src/common/gen/health_pb.js';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { fail } from '../grpc/streaming-calls.ts';
import type { Streams } from '../grpc/streams.ts';
import type { Upstream } from '../upstream/upstream.ts';

type Bytes = Uint8Array;
type Status = HealthCheckResponse_ServingStatus;

const { SERVING, NOT_SERVING, SERVICE_UNKNOWN } = HealthCheckResponse_ServingStatus;
const pollIntervalMs = 5_000;

/** The empty name means all services. */
const serviceNames: ReadonlySet<string> = new Set([
  '',
  ...rpcs.map(({ method }) => method.parent.typeName),
]);

export function check(upstream: Upstream): handleUnaryCall<Bytes, Bytes> {
  return (call, callback) => {
    if (!serviceNames.has(serviceOf(call.request))) {
      callback({ code: GrpcCode.NotFound, details: 'unknown service' });
      return;
    }
    void statusOf(upstream).then((status) => callback(null, encode(status)));
  };
}

export function watchHealth(
  upstream: Upstream,
  streams: Streams,
): handleServerStreamingCall<Bytes, Bytes> {
  const poller = new HealthPoller(upstream);
  return (call) => {
    if (!serviceNames.has(serviceOf(call.request))) {
      call.write(encode(SERVICE_UNKNOWN));
      return;
    }
    const forget = streams.add((why) => fail(call, why));
    const unsubscribe = poller.add((status) => call.write(encode(status)));
    call.on('cancelled', () => {
      unsubscribe();
      forget();
    });
  };
}

/** Polls the service on behalf of all watchers, and only while there are any. */
class HealthPoller {
  private readonly upstream: Upstream;
  private readonly listeners = new Set<(status: Status) => void>();
  private latest: Promise<Status> | null = null;
  private timer: NodeJS.Timeout | undefined;

  constructor(upstream: Upstream) {
    this.upstream = upstream;
  }

  /**
   * Calls `notify` with the status and with each change of it, until the returned function is
   * called.
   */
  add(notify: (status: Status) => void): () => void {
    let lastNotified: Status | null = null;
    const listener = (status: Status) => {
      if (status !== lastNotified && this.listeners.has(listener)) notify(status);
      lastNotified = status;
    };
    this.listeners.add(listener);
    if (this.listeners.size === 1) {
      this.timer = setInterval(() => this.poll(), pollIntervalMs);
      this.poll();
    } else void this.latest?.then(listener);
    return () => {
      this.listeners.delete(listener);
      if (this.listeners.size === 0) clearInterval(this.timer);
    };
  }

  private poll(): void {
    this.latest = statusOf(this.upstream);
    for (const listener of this.listeners) void this.latest.then(listener);
  }
}

function serviceOf(request: Bytes): string {
  try {
    return fromBinary(HealthCheckRequestSchema, request).service;
  } catch {
    return 'no message';
  }
}

async function statusOf(upstream: Upstream): Promise<Status> {
  return (await upstream.isReachable()) ? SERVING : NOT_SERVING;
}

function encode(status: Status): Bytes {
  return toBinary(HealthCheckResponseSchema, create(HealthCheckResponseSchema, { status }));
}
