/** A simulated deployment behind a gateway, which can replace, delay or lose any response. */
import { type ConnectOptions, connect } from '../../../client/index.ts';
import type { SentRequest } from '../fake.ts';
import { type Simulated, simulated } from '../simulated.ts';

export type Fault = (
  sent: SentRequest,
  forward: () => Promise<Response>,
) => Response | Promise<Response>;

export const losesResponse: Fault = async (_, forward) => {
  await forward();
  throw new TypeError('fetch failed');
};

export type Site = ReturnType<typeof siteOf>;

function siteOf(deployment: Simulated) {
  const { proxy, events, fleet } = deployment;
  const log: SentRequest[] = [];
  const rules: { pattern: RegExp; fault: Fault; times: number }[] = [];
  const matches = (pattern: RegExp, { method, path }: SentRequest) =>
    pattern.test(`${method} ${path}`);
  const fetch = (url: string, init: RequestInit = {}) => {
    const { method = 'GET', body, signal } = init as RequestInit & { signal: AbortSignal };
    const [path, headers] = [url.slice(new URL(url).origin.length), new Headers(init.headers)];
    const sent = { method, path, headers, body: String(body), signal, atMs: Date.now() };
    const forward = () => proxy.fetch(url, { ...init, headers });
    const rule = rules.findLast((each) => matches(each.pattern, sent) && each.times-- > 0);
    log.push(sent);
    return new Promise<Response>((resolve, reject) => {
      signal.addEventListener('abort', () => reject(signal.reason));
      Promise.resolve(rule ? rule.fault(sent, forward) : forward()).then(resolve, reject);
    });
  };
  const options: ConnectOptions = { token: 'secret', onEvent: (event) => events.push(event) };
  const client = (more: ConnectOptions = {}) => connect({ fetch }, { ...options, ...more });
  return {
    ...deployment,
    fetch,
    options,
    client,
    db: client(),
    sleep: (ms: number) => fleet.sleep(ms),
    /** Applies a fault to the requests whose method and path match. The newest rule wins. */
    fail: (pattern: RegExp, fault: Fault, times = Infinity) =>
      void rules.push({ pattern, fault, times }),
    repair: () => void rules.splice(0),
    sent: (pattern = /^/) => log.filter((each) => matches(pattern, each)),
    /** Returns the states that `onEvent` has received since the last call. */
    takeStates: (type: 'lease' | 'watch') =>
      events.splice(0).flatMap((event) => (event.type === type ? event.state : [])),
  };
}

export const behindGateway = (run: (site: Site) => Promise<void>) =>
  simulated((deployment) => run(siteOf(deployment)));
