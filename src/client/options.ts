/** What `connect` takes: where the service is, and how much patience a call has. */
import { type Binding, Calls } from './calls.ts';
import { invalid } from './errors.ts';
import type { Tell } from './events.ts';
import { inPath } from './item.ts';
import { type Duration, msOf } from './time.ts';

export interface ConnectOptions {
  /** An API token, or the deployment's. A function is asked before each request. */
  readonly token?: string | undefined | (() => string | undefined | Promise<string | undefined>);
  /** Instead of `/t/{tenant}` in the URL. */
  readonly tenant?: string;
  /** For a call with all its attempts. Default: `30s`. */
  readonly timeout?: Duration;
  /** For one attempt. Default: `5s`. */
  readonly attemptTimeout?: Duration;
  /** Calls at once. Default: 64. */
  readonly concurrency?: number;
  /** Calls that may wait for their turn. Default: 10,000. */
  readonly queue?: number;
  /** Keeps calls back while half of them fail. Default: true. */
  readonly breaker?: boolean;
  /** Hears of retries, queues, lost watches and late leases: for logs and metrics. */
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
  const example = 'such as https://kv.example.com or https://kv.example.com/t/acme';
  const url = URL.canParse(text) ? new URL(text) : null;
  if (!url || !/^https?:$/.test(url.protocol)) throw invalid(`${text} is no URL, ${example}`);
  const base = `${url.origin}${url.pathname.replace(/\/+$/, '')}`;
  if (url.username || url.search || url.hash || /\/v\d+$/.test(base))
    throw invalid(`${url.origin}${url.pathname}: give the service's address alone, ${example}`);
  if (tenant === undefined) return base;
  if (/\/t\/[^/]+$/.test(base)) throw invalid(`${base} names a tenant already; leave out tenant`);
  return `${base}/t/${inPath(tenant, 'a tenant name')}`;
}
