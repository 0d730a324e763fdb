/** Sends a request unchanged, and reports the response as it streams in. */

import { joinBytes } from '../../src/common/util/bytes.ts';
import { noResponse, setReachable, token } from '../core/service.ts';
import type { Request } from './request.ts';

export interface StreamedResponse {
  readonly status: number;
  readonly statusText: string;
  /** The time to the first byte. */
  readonly ms: number;
  readonly headers: readonly (readonly [string, string])[];
  readonly body: Uint8Array<ArrayBuffer>;
}

/** The largest response that the page buffers. A snapshot can have gigabytes. */
const responseBytesMax = 64 << 20;
/** The minimum interval between updates of a fast stream. */
const throttleMs = 50;

/** Throws if the service does not respond, or if `signal` is aborted before it does. */
export async function send(
  { method, url, headers, body }: Request,
  signal: AbortSignal,
  onUpdate: (reply: StreamedResponse) => void,
): Promise<void> {
  const sent = new Headers(headers);
  const sentToken = token.peek();
  if (sentToken) sent.set('authorization', `Bearer ${sentToken}`);
  const startMs = performance.now();
  let response: Response;
  try {
    response = await fetch(url, { method, headers: sent, body, signal });
  } catch {
    throw noResponse(signal);
  }
  setReachable(true);
  const head = {
    status: response.status,
    statusText: response.statusText,
    ms: performance.now() - startMs,
    headers: [...response.headers],
  };
  const parts: Uint8Array[] = [];
  let timer: ReturnType<typeof setTimeout> | undefined;
  const report = () => {
    timer = undefined;
    onUpdate({ ...head, body: joinBytes(parts) as Uint8Array<ArrayBuffer> });
  };
  report();
  try {
    let length = 0;
    const reader = response.body?.getReader();
    for (let part = await reader?.read(); part?.value; part = await reader?.read()) {
      length += part.value.length;
      if (length > responseBytesMax) {
        void reader?.cancel();
        throw new Error(
          'The response is too large to show here. Send the request with curl instead.',
        );
      }
      parts.push(part.value);
      timer ??= setTimeout(report, throttleMs);
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    clearTimeout(timer);
    report();
  }
}
