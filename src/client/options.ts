/** The arguments of `connect`: the service's address, credentials and limits. */
import { type Binding, Calls } from './calls.ts';
import { invalid } from './errors.ts';
import type { Tell } from './events.ts';
import { inPath } from './item.ts';
import { type Duration, msOf } from './time.ts';

export interface ConnectOptions {
  /** An API token or the deployment's `API_TOKEN`. A function is called before each request. */
  readonly token?: string | undefined | (() => string | undefined | Promise<string | undefined>);
  /** The tenant's name, as an alternative to `/t/{tenant}` in the URL. */
  readonly tenant?: string;
  /** Time limit for a call, including retries. Default: `30s`. */
  readonly timeout?: Duration;
  /** Time limit for a single attempt. Default: `5s`. */
  readonly attemptTimeout?: Duration;
  /** The maximum number of calls in flight. Default: 64. */
  readonly concurrency?: number;
  /** The maximum number of calls waiting in the queue. Default: 10,000. */
  readonly queue?: number;
  /**
   * Enables the circuit breaker, which rejects calls while at least half of them fail. Default:
   * true.
   */
  readonly breaker?: boolean;
  /** Receives events about retries, queueing, watches and leases, for logs and metrics. */
  readonly onEvent?: Tell;
}

export function callsTo(service: string | URL | Binding, options: ConnectOptions): Calls {
  const { token, tenant, timeout = '30s', attemptTimeout = '5s' } = options;
  // A binding is a proxy, which does not say that it has `fetch`.
  const binding = typeof service === 'string' || service instanceof URL ? null : service;
  return new Calls({
    binding,
    // A binding leads to its service whatever the host is.
    base: baseOf(binding ? 'https://quorate' : String(service), tenant),
    token: typeof token === 'function' ? token : () => token,
    timeoutMs: msOf(timeout),
    attemptMs: msOf(attemptTimeout),
    concurrency: options.concurrency ?? 64,
    queue: options.queue ?? 10_000,
    breaker: options.breaker ?? true,
    tell: options.onEvent ?? (() => {}),
  });
}

function baseOf(text: string, tenant: string | undefined): string {
  const example = 'use a URL such as https://kv.example.com or https://kv.example.com/t/acme';
  const url = URL.canParse(text) ? new URL(text) : null;
  if (!url || !/^https?:$/.test(url.protocol))
    throw invalid(`${text} is not an HTTP URL; ${example}`);
  const base = `${url.origin}${url.pathname.replace(/\/+$/, '')}`;
  if (url.username || url.search || url.hash || /\/v\d+$/.test(base))
    throw invalid(
      `${url.origin}${url.pathname}: the URL must not include more than the address; ${example}`,
    );
  if (tenant === undefined) return base;
  if (/\/t\/[^/]+$/.test(base))
    throw invalid(`${base} already includes a tenant; do not set it again`);
  return `${base}/t/${inPath(tenant, 'a tenant name')}`;
}
