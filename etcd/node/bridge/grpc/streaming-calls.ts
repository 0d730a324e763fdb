/** Serves server-streaming calls, and has the helpers that end a grpc-js call. */
import type { handleServerStreamingCall } from '@grpc/grpc-js';
import type { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { contextOf } from '../common/call-context.ts';
import { failureFrom } from '../common/faults.ts';
import { type CallFailed, canceled } from '../common/status.ts';
import { EtcdSnapshots } from '../handlers/etcd-snapshots.ts';
import type { Upstream } from '../upstream/upstream.ts';
import type { Streams } from './streams.ts';

type Bytes = Uint8Array;

export function serverStream(
  upstream: Upstream,
  streams: Streams,
  path: string,
): handleServerStreamingCall<Bytes, Bytes> {
  const isConverted = path === 'maintenance/snapshot' && upstream.snapshotFormat === 'etcd';
  const snapshots = isConverted ? new EtcdSnapshots() : null;
  return (call) => {
    const stopped = new AbortController();
    const context = contextOf(call, stopped.signal);
    let stopReason: CallFailed | null = null;
    const forget = streams.add((why) => {
      stopReason = why;
      stopped.abort();
    });
    const run = async () => {
      const messages = upstream.stream(path, call.request, context);
      for await (const message of snapshots?.convert(messages) ?? messages) {
        if (!call.write(message)) await drained(call, context.signal);
        // A converted snapshot is read from a file, which does not notice that the call has ended.
        if (snapshots && context.isOver) throw canceled();
      }
      call.end();
    };
    run()
      .catch((error: unknown) => fail(call, stopReason ?? error))
      .finally(forget);
  };
}

/**
 * Converts an error to a status. The message must be well formed, because a lone surrogate makes
 * grpc-js crash the process.
 */
export function statusOf(error: unknown): { code: GrpcCode; details: string } {
  const { code, message } = failureFrom(error);
  return { code, details: message.toWellFormed() };
}

export function fail(
  call: { emit(event: 'error', status: object): boolean },
  error: unknown,
): void {
  call.emit('error', statusOf(error));
}

/** Resolves when the client has read what was sent, or has disconnected. */
export function drained(call: NodeJS.EventEmitter, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      call.off('drain', done);
      signal.removeEventListener('abort', done);
      resolve();
    };
    call.once('drain', done);
    signal.addEventListener('abort', done);
    if (signal.aborted) done();
  });
}
