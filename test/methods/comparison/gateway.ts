/** Emulates the link and the gateway in front of a router, and injects the scenario's fault. */
import { sleep } from '../../../src/common/runtime/clock.ts';
import type { Fetch, Init } from './http.ts';
import type { Conditions } from './scenario.ts';

const links = { fast: { ms: 5, bytesPerMs: 1e5 }, slow: { ms: 200, bytesPerMs: 300 } };
const keptHeaders = {
  kept: /./,
  dropped: /^(content-|cache-control|etag|date|vary|retry-after|location|link|www-auth)/,
  'id-dropped': /^(?!kv-tenant-id)/,
};
const loginPage = 'https://id.invalid/login';
const never = () => new Promise<never>(() => {});

function connectionReset(): Error {
  const cause = Object.assign(new Error('read ECONNRESET'), {
    code: 'ECONNRESET',
    syscall: 'read',
  });
  return new TypeError('fetch failed', { cause });
}

function pageOf(status: number, { redirect }: Init): Response {
  if (status === 302 && redirect !== 'manual')
    return Object.defineProperties(pageOf(200, {}), {
      redirected: { value: true },
      url: { value: loginPage },
    });
  const headers = { 'content-type': 'text/html', ...(status === 302 && { location: loginPage }) };
  return new Response('<html>A page of the gateway</html>', { status, headers });
}

function routeOf(url: string, { method, body }: Init): string {
  const [, resource] = /\/(?:v\d|admin)\/(\w+)/.exec(url) ?? [];
  const [action = ''] = /\/(keepalive|renew|campaign)\b/.exec(url) ?? [];
  const onlyReads = resource === 'txn' && !/"(put|delete|increment|touch)"/.test(String(body));
  return `${method} ${resource}${action}${onlyReads ? ' (read)' : ''}`;
}

export interface Hooks {
  /** Whether the fault begins with this request, which is the last of `steps`. */
  isTarget?(steps: readonly string[]): boolean;
  /** The response waits for this. */
  onSuccess?(url: string, init: Init): unknown;
  log?: ((line: string) => void) | undefined;
}

export class Gateway {
  /** Each request so far, as in `PUT kv #2` for the second of its route. */
  readonly steps: string[] = [];
  /** Whether the router must not get the next reply of a member. */
  losesReply = false;
  private struckRoute: string | undefined;
  private readonly conditions: Conditions;
  private readonly hooks: Hooks;

  constructor(conditions: Conditions, hooks: Hooks = {}) {
    this.conditions = conditions;
    this.hooks = hooks;
  }

  forward(service: Fetch, url: string, init: Init): Promise<Response> {
    return new Promise((resolve, reject) => {
      const connection = new AbortController();
      init.signal?.throwIfAborted();
      init.signal?.addEventListener('abort', () => {
        reject(init.signal?.reason);
        setTimeout(() => connection.abort(), links[this.conditions.link].ms);
      });
      this.exchange(service, url, init, connection).then(resolve, reject);
    });
  }

  private faultFor(route: string): Conditions['fault'] {
    const { fault, lasts } = this.conditions;
    const earlier = this.steps.filter((step) => step.startsWith(`${route} #`));
    this.steps.push(`${route} #${earlier.length + 1}`);
    if (this.struckRoute)
      return lasts === 'always' || (lasts === 'route' && route === this.struckRoute)
        ? fault
        : 'none';
    if (!this.hooks.isTarget?.(this.steps)) return 'none';
    this.struckRoute = route;
    return fault;
  }

  private async exchange(service: Fetch, url: string, init: Init, connection: AbortController) {
    const { ms, bytesPerMs } = links[this.conditions.link];
    const fault = this.faultFor(routeOf(url, init));
    const [number, { log }] = [this.steps.length, this.hooks];
    const { authorization, accept: _, ...shown } = init.headers ?? {};
    log?.(
      `${number} > ${fault === 'none' ? '' : `[${fault}] `}${init.method} ${url} …${authorization?.slice(-4)} ${JSON.stringify(shown)} ${init.body ?? ''}`,
    );
    await sleep(ms + Math.floor((init.body?.length ?? 0) / bytesPerMs));
    if (fault === 'lost-request' || connection.signal.aborted) throw connectionReset();
    if (Number(fault) < 500) return pageOf(Number(fault), init);
    // A delayed request arrives even if its caller has given up.
    if (fault === 'delay') await sleep(1_500);
    this.losesReply ||= fault === 'lost-reply';
    const { signal } = connection.signal.aborted ? new AbortController() : connection;
    const response = await service(url, { ...init, signal });
    log?.(`${number} < ${response.status}`);
    const reader = response.body?.getReader();
    signal.addEventListener('abort', () => reader?.cancel().catch(() => {}));
    if (response.ok) await this.hooks.onSuccess?.(url, init);
    await (fault === 'stall' ? never() : sleep(ms));
    if (fault === 'lost-response' || Number(fault)) {
      connection.abort();
      return Number(fault) ? pageOf(Number(fault), init) : Promise.reject(connectionReset());
    }
    if (response.status === 101) return response;
    const body =
      reader &&
      new ReadableStream({
        start: (stream) =>
          init.signal?.addEventListener('abort', () => stream.error(init.signal?.reason)),
        cancel: () => void setTimeout(() => connection.abort(), ms),
        async pull(stream) {
          const { value } = await (fault === 'stalled-body' ? never() : reader.read());
          if (!value) return stream.close();
          if (fault === 'lost-event' && Buffer.from(value).includes('event: change')) {
            connection.abort();
            throw connectionReset();
          }
          if (value.length > bytesPerMs) await sleep(Math.floor(value.length / bytesPerMs));
          log?.(`${number} < ${Buffer.from(value)}`);
          stream.enqueue(value);
        },
      });
    const isKept = ([name]: [string, string]) => keptHeaders[this.conditions.headers].test(name);
    return new Response(body, {
      status: response.status,
      headers: [...response.headers].filter(isKept),
    });
  }
}
