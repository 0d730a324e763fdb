/**
 * Recognizes the requests that can be sent as frames: small ones for keys, in the plainest form of HTTP/1.1.
 * It rejects nothing. Whatever it does not recognize reaches workerd's own parser unchanged.
 */

import type { RequestHead } from '../../../../src/common/protocol/encoding/relay-frames.ts';
import { asksToWait } from './full-node.ts';

export interface SmallRequest {
  readonly head: RequestHead;
  readonly body: Buffer;
  /** The size of the head and the body together. */
  readonly bytes: number;
}

/** The memory budget does not count such a body. */
const bodyBytesMax = 4_096;
const headBytesMax = 4_096;
/** None of these routes streams, waits for a change, or takes a ticket. workerd rejects some other characters. */
const requestLine =
  /^(GET|PUT|POST|DELETE) ((?:\/t\/[\w-]+)?\/(?:v3\/kv\/(?:range|put|txn|deleterange)|v1\/(?:(?:kv|increment|touch)\/|txn\?)[\w!$%&'()*+,./:;=?@~-]+|v1\/txn)) HTTP\/1\.1\r\n/;
const headerLine = /^([A-Za-z][\w-]*): ([!-~](?:[ -~]*[!-~])?)$/;
const specialHeaders = new Set(['transfer-encoding', 'content-encoding', 'expect', 'upgrade']);

/** The requests of a busy program mostly have the same headers. */
let last = { lines: '', headers: null as RequestHead[2] | null };

/** `data` starts where a request starts. Returns `partial` if only a part of the body is missing. */
export function smallRequestIn(data: Buffer): SmallRequest | 'partial' | null {
  const headBytes = data.indexOf('\r\n\r\n');
  if (headBytes < 0 || headBytes > headBytesMax) return null;
  const head = data.toString('latin1', 0, headBytes);
  const [line = '', method, target] = requestLine.exec(head) ?? [];
  if (!method || !target) return null;
  const lines = head.slice(line.length);
  if (lines !== last.lines) last = { lines, headers: headersIn(lines.split('\r\n')) };
  const { headers } = last;
  if (!headers) return null;
  const { 'content-length': length, connection = 'keep-alive' } = headers;
  const hasBody = method === 'PUT' || method === 'POST';
  const isFramed = hasBody ? /^[1-9]\d*$/.test(length ?? '') : length === undefined;
  const bodyBytes = Number(length ?? 0);
  if (!isFramed || bodyBytes > bodyBytesMax || connection.toLowerCase() !== 'keep-alive')
    return null;
  const bytes = headBytes + 4 + bodyBytes;
  if (data.length < bytes) return 'partial';
  return { head: [method, target, headers], body: data.subarray(bytes - bodyBytes, bytes), bytes };
}

function headersIn(lines: readonly string[]): RequestHead[2] | null {
  const headers: RequestHead[2] = {};
  for (const line of lines) {
    const match = headerLine.exec(line);
    const name = match?.[1]?.toLowerCase();
    if (!name || name in headers || specialHeaders.has(name)) return null;
    headers[name] = match?.[2] as string;
  }
  return asksToWait(headers) ? null : headers;
}
