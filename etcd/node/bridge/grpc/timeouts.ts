/** Parses and adjusts the `grpc-timeout` header. */
import type { IncomingHttpHeaders } from 'node:http2';
import { grpcUnitMs } from '../../../../src/common/protocol/encoding/grpc-units.ts';
import { timerMaxMs } from '../../../../src/common/protocol/limits.ts';

/**
 * The bridge ends a call this much later than its client does. Timers may fire early, and clientv3
 * sends a write again if it gets DeadlineExceeded before its own deadline.
 */
const graceMs = 5;

/** Returns Infinity if the client set no timeout, and NaN if the header is malformed. */
export function timeoutMsIn({ 'grpc-timeout': header }: IncomingHttpHeaders): number {
  if (header === undefined) return Number.POSITIVE_INFINITY;
  const [, digits, unit = ''] = /^(\d{1,8})([HMSmun])$/.exec(String(header)) ?? [];
  const ms = Number(digits) * (grpcUnitMs[unit] ?? Number.NaN) + graceMs;
  return Math.min(timerMaxMs, Math.ceil(ms));
}

/** grpc-js sets a timer for any deadline, and a delay beyond Node's maximum would fire at once. */
export function adjustTimeout(headers: IncomingHttpHeaders): void {
  const ms = timeoutMsIn(headers);
  if (!Number.isFinite(ms)) return;
  // The header allows at most eight digits.
  headers['grpc-timeout'] = ms < 1e8 ? `${ms}m` : `${Math.floor(ms / 1_000)}S`;
}
