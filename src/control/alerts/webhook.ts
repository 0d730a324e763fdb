/** Makes one delivery attempt to ALERT_URL, following the Standard Webhooks specification. */

import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { dateMs } from '../../common/runtime/clock.ts';
import { limited } from '../../common/runtime/subrequests.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { abortAfter } from '../../common/util/abort-after.ts';
import type { ControlEnv } from '../env.ts';

const timeoutMs = 15_000;
const retryAfterMaxMs = 86_400_000;
const quotedLengthMax = 200;
const encoder = new TextEncoder();

export type Delivery =
  | { readonly status: 'done' }
  | { readonly status: 'retry'; readonly error: string; readonly notBeforeMs?: number }
  /** The receiver returned 410 Gone, which means that it accepts no more messages. */
  | { readonly status: 'gone' };

/** Errors never contain the URL, which is a secret for receivers such as Slack. */
export async function deliver(env: ControlEnv, id: string, body: string): Promise<Delivery> {
  const { alertUrl: rawUrl, alertSecret: secret } = configOf(env);
  const network = env.ALERTS ?? globalThis;
  if (!URL.canParse(rawUrl))
    return { status: 'retry', error: `${spelled('ALERT_URL')} is not a valid URL` };
  const url = new URL(rawUrl);
  const seconds = String(Math.floor(dateMs() / 1_000));
  const headers = new Headers({
    'content-type': 'application/json',
    'user-agent': 'Quorate',
    'webhook-id': id,
    'webhook-timestamp': seconds,
  });
  // `fetch` does not send the credentials in a URL.
  if (url.username || url.password) headers.set('authorization', basicAuth(url));
  url.username = url.password = '';
  if (secret) {
    const key = secretBytes(secret);
    if (key === null)
      return {
        status: 'retry',
        error: `${spelled('ALERT_SECRET')} is invalid: expected whsec_ and base64`,
      };
    headers.set('webhook-signature', await sign(`${id}.${seconds}.${body}`, key));
  }
  try {
    return await abortAfter(timeoutMs, async (signal) => {
      const init = { method: 'POST', headers, body, signal, redirect: 'manual' } as const;
      return deliveryOf(await limited(env, 'external', network).fetch(url.href, init));
    });
  } catch (error) {
    const cause = String(error).replaceAll(url.href, url.origin);
    return { status: 'retry', error: `the request to ${spelled('ALERT_URL')} failed: ${cause}` };
  }
}

async function deliveryOf(response: Response): Promise<Delivery> {
  const { ok, status, headers, body } = response;
  const reader = body?.getReader();
  const first = ok ? undefined : await reader?.read().catch(() => undefined);
  await reader?.cancel().catch(() => {});
  if (ok) return { status: 'done' };
  if (status === 410) return { status: 'gone' };
  const reason =
    status >= 300 && status < 400
      ? `redirects are not followed; set ${spelled('ALERT_URL')} to the final URL`
      : new TextDecoder()
          .decode(first?.value)
          .replace(/\s+/g, ' ')
          .slice(0, quotedLengthMax)
          .trim();
  const error = `${spelled('ALERT_URL')} returned status ${status}${reason && `: ${reason}`}`;
  const retryAfter = headers.get('retry-after') ?? '';
  const nowMs = dateMs();
  const atMs = /^\d+$/.test(retryAfter)
    ? nowMs + 1_000 * Number(retryAfter)
    : Date.parse(retryAfter);
  if (Number.isNaN(atMs)) return { status: 'retry', error };
  return { status: 'retry', error, notBeforeMs: Math.min(atMs, nowMs + retryAfterMaxMs) };
}

/** A parsed URL has its credentials in percent-encoded ASCII, and keeps a stray % as it is. */
function basicAuth({ username, password }: URL): string {
  const bytes = `${username}:${password}`.replace(/%([0-9a-f]{2})/gi, (_, hex) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
  return `Basic ${btoa(bytes)}`;
}

function secretBytes(secret: string): Uint8Array | null {
  try {
    const bytes = base64Decode(secret.trim().replace(/^whsec_/, ''));
    return bytes.length > 0 ? bytes : null;
  } catch {
    return null;
  }
}

async function sign(payload: string, secret: Uint8Array): Promise<string> {
  const algorithm = { name: 'HMAC', hash: 'SHA-256' };
  const key = await crypto.subtle.importKey('raw', secret as BufferSource, algorithm, false, [
    'sign',
  ]);
  const signature = await crypto.subtle.sign('HMAC', key, encoder.encode(payload));
  return `v1,${base64Encode(new Uint8Array(signature))}`;
}
