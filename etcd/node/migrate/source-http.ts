/** The checks of a migration's source that need HTTP instead of gRPC. */
import { Agent, ProxyAgent, request } from 'undici';
import { tlsOf } from '../../../cli/commands/transport.ts';
import { proxyFor } from './proxy.ts';
import type { SourceOptions } from './source-options.ts';

/** Whether the v2 store has keys, or why that is unknown. */
export type V2Keys = boolean | { readonly error: string };

interface V2Node {
  readonly dir?: boolean;
  readonly nodes?: readonly V2Node[];
}

const v2TimeoutMs = 10_000;
/** This request only improves an error message, so it must not delay that for long. */
const identifyTimeoutMs = 3_000;

/** etcd 3.4 and 3.5 can have a second store for the v2 API. Its keys appear in no snapshot or watch. */
export async function findV2Keys(endpoint: URL, options: SourceOptions): Promise<V2Keys> {
  try {
    const { statusCode, text } = await get(
      endpoint,
      '/v2/keys/?recursive=true',
      options,
      v2TimeoutMs,
    );
    // The v2 API is turned off, or this version has none.
    if (statusCode === 404) return false;
    if (statusCode !== 200) return { error: `GET /v2/keys returned ${statusCode}` };
    return hasKeys(JSON.parse(text).node);
  } catch (error) {
    return { error: (error as Error).message };
  }
}

/** Needs no token, and also works for a deployment without gRPC. */
export function servesQuorateApi(endpoint: URL, options: SourceOptions): Promise<boolean> {
  return get(endpoint, '/openapi.json', { ...options, user: null }, identifyTimeoutMs)
    .then(({ text }) => JSON.parse(text).info.title === 'Quorate')
    .catch(() => false);
}

async function get(endpoint: URL, path: string, options: SourceOptions, timeoutMs: number) {
  const { user, skipsVerification } = options;
  const tls =
    endpoint.protocol === 'https:'
      ? { ...tlsOf(options), rejectUnauthorized: !skipsVerification }
      : {};
  const proxy = proxyFor(endpoint);
  // gRPC always tunnels, so the proxy may not forward plain requests, and its 404 would pass for etcd's.
  const dispatcher = proxy
    ? new ProxyAgent({ uri: proxy.href, requestTls: tls, proxyTunnel: true })
    : new Agent({ connect: tls });
  const login = user && Buffer.from(`${user.name}:${user.password}`).toString('base64');
  try {
    const { statusCode, body } = await request(new URL(path, endpoint), {
      dispatcher,
      headers: login ? { authorization: `Basic ${login}` } : {},
      signal: AbortSignal.timeout(timeoutMs),
    });
    return { statusCode, text: await body.text() };
  } finally {
    await dispatcher.destroy();
  }
}

function hasKeys({ dir, nodes = [] }: V2Node): boolean {
  return !dir || nodes.some(hasKeys);
}
