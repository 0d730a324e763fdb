/** Sends one HTTP request, and hides the differences between the runtimes' versions of `fetch`. */

import { turnHintOf } from '../transaction/turn-hint.ts';
import { embeddedStore, type RevisionHint, revisionHint } from './embedded-store.ts';
import { pageLocation } from './failures.ts';
import type { ApiRequest, Binding, Settings } from './request.ts';

const json = 'application/json';

/** Returns the items of the request's Prefer header. */
export function preferencesOf({ taskAgeMs }: Settings, request: ApiRequest): string[] {
  const { headers, options } = request;
  const ageMs = (request.hasChosenKey && taskAgeMs) || request.ageMs;
  const age = ageMs && headers?.['idempotency-key'] && `resend-age=${Math.ceil(ageMs()) / 1_000}`;
  const all = [headers?.prefer, age, ...(turnHintOf(options)?.preferences ?? [])];
  return all.filter(Boolean) as string[];
}

export async function send(
  settings: Settings,
  url: string,
  request: ApiRequest,
  signal: AbortSignal,
  attemptMs?: number,
): Promise<Response> {
  const { method, headers, body, kind, options, binding = settings.binding } = request;
  const { cf, uncached } = settings;
  const ignoresRevision = embeddedStore(binding) && (options as RevisionHint)?.[revisionHint];
  const { prefer: _, ...others } = headers ?? {};
  const turn = turnHintOf(options);
  const prefer = preferencesOf(settings, request);
  // A gateway's own CORS rules may not allow Prefer, whereas Accept needs no permission.
  const isInAccept = pageLocation() && (method !== 'GET' || turn) && !others['kv-fence'];
  const preferences =
    prefer[0] &&
    (isInAccept ? { accept: [json, ...prefer].join('; ') } : { prefer: prefer.join(', ') });
  const fetchWith = (redirect: 'follow' | 'manual', body: unknown) =>
    (binding ?? (globalThis as Binding)).fetch(url, {
      method,
      headers: { accept: json, ...others, ...preferences },
      body,
      signal,
      redirect,
      ...uncached,
      ...(body instanceof ReadableStream && { duplex: 'half' }),
      ...(binding && { attemptMs, ...(cf ? { cf } : {}) }),
      ...(ignoresRevision?.() && { ignoresRevision: true }),
    }) as Promise<Response>;
  // When a reused connection breaks, Bun and Deno send the request again and report only the second
  // result. They cannot do that with a stream.
  const { Bun, Deno } = globalThis as { Bun?: unknown; Deno?: unknown };
  const mayResend = !binding && kind !== 'read' && (Deno || Bun);
  if (method !== 'POST' && !mayResend) return fetchWith('follow', body);
  const response = await fetchWith(
    'manual',
    // Without the pipe, Bun would turn the stream back into a buffer.
    mayResend
      ? new Response((body ?? '') as string).body?.pipeThrough(new TransformStream())
      : body,
  );
  // After any other redirect, fetch sends a GET, whose response reveals nothing about the write.
  // A browser hides the redirect's status, so there the shape of the response decides.
  const keepsMethod = (method === 'POST' ? [0, 307, 308] : [301, 302, 307, 308]).includes(
    response.status,
  );
  return keepsMethod && !(body instanceof ReadableStream) ? fetchWith('follow', body) : response;
}

/** Some frameworks cache by default. Workers with an old compatibility date reject this option. */
export function noStore(): object {
  const init = { cache: 'no-store' };
  try {
    new Request('http://a', init as RequestInit);
    return init;
  } catch {
    return {};
  }
}
