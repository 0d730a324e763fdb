/** Tests what health watchers receive, and how often they make the bridge poll the service. */
import { EventEmitter } from 'node:events';
import { fromBinary } from '@bufbuild/protobuf';
import type { ServerWritableStream } from '@grpc/grpc-js';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Streams } from '../../../etcd/node/bridge/grpc/streams.ts';
import { watchHealth } from '../../../etcd/node/bridge/handlers/health.ts';
import type { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { HealthCheckResponseSchema } from '../../../src/common/gen/health_pb.js';

class Call extends EventEmitter {
  readonly request = new Uint8Array();
  readonly received: number[] = [];
  write(message: Uint8Array): void {
    this.received.push(fromBinary(HealthCheckResponseSchema, message).status);
  }
}

const [serving, notServing] = [1, 2];
const isReachable = vi.fn<() => Promise<boolean>>();
let watch: () => Call;

beforeEach(() => {
  vi.useFakeTimers();
  isReachable.mockReset().mockResolvedValue(true);
  const serve = watchHealth({ isReachable } as unknown as Upstream, new Streams());
  watch = () => {
    const call = new Call();
    serve(call as unknown as ServerWritableStream<Uint8Array, Uint8Array>);
    return call;
  };
});
afterEach(() => {
  vi.useRealTimers();
});

it('the service is polled once for all watchers, and not at all after they have left', async () => {
  const calls: Call[] = [];
  for (let n = 0; n < 10; n += 1) {
    calls.push(watch());
    await vi.advanceTimersByTimeAsync(100);
  }
  expect(isReachable).toHaveBeenCalledTimes(1);
  await vi.advanceTimersByTimeAsync(5_000);
  expect(isReachable).toHaveBeenCalledTimes(2);
  for (const call of calls) call.emit('cancelled');
  await vi.advanceTimersByTimeAsync(60_000);
  expect(isReachable).toHaveBeenCalledTimes(2);
});

it('each watcher gets the status at once, and again when it changes', async () => {
  const first = watch();
  await vi.advanceTimersByTimeAsync(6_000);
  const second = watch();
  await vi.advanceTimersByTimeAsync(0);
  expect([first.received, second.received]).toEqual([[serving], [serving]]);
  isReachable.mockResolvedValue(false);
  await vi.advanceTimersByTimeAsync(5_000);
  expect([first.received, second.received]).toEqual(Array(2).fill([serving, notServing]));
});
