/** Sends a request as it stands, and tells of the answer while it comes. */
import { noteReached, token } from '../core/service.ts';
import type { Request } from './request.ts';

export interface Reply {
  readonly status: number;
  readonly statusText: string;
  /** Until the first byte. */
  readonly ms: number;
  readonly headers: readonly (readonly [string, string])[];
  readonly body: Uint8Array<ArrayBuffer>;
}

/** A page holds no more; a snapshot may have gigabytes. */
const keptMax = 64 << 20;
/** A fast stream is shown in steps. */
const stepMs = 50;

/** Throws if the service does not answer, or once `signal` is aborted. */
export async function send(
  { method, url, headers, body }: Request,
  signal: AbortSignal,
  tell: (reply: Reply) => void,
): Promise<void> {
  const sent = new Headers(headers);
  const shown = token.peek();
  if (shown) sent.set('authorization', `Bearer ${shown}`);
  const startMs = performance.now();
  let answer: Response;
  try {
    answer = await fetch(url, { method, headers: sent, body, signal });
  } catch (error) {
    if (!signal.aborted) noteReached(false);
    throw error;
  }
  noteReached(true);
  const begun = {
    ...{ status: answer.status, statusText: answer.statusText },
    ...{ ms: performance.now() - startMs, headers: [...answer.headers] },
  };
  const parts: Uint8Array[] = [];
  let step: ReturnType<typeof setTimeout> | undefined;
  const show = () => {
    step = undefined;
    tell({ ...begun, body: joined(parts) });
  };
  show();
  try {
    let length = 0;
    const reader = answer.body?.getReader();
    for (let part = await reader?.read(); part?.value; part = await reader?.read()) {
      length += part.value.length;
      if (length > keptMax) {
        void reader?.cancel();
        throw new Error(
          'The response is too large to show here. Send the request with curl instead.',
        );
      }
      parts.push(part.value);
      step ??= setTimeout(show, stepMs);
    }
  } finally {
    clearTimeout(step);
    show();
  }
}

function joined(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
