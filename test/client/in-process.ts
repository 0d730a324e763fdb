/**
 * A client connected to the whole router and a real state machine in this process, over a
 * connection that a test can break.
 */

import { type Client, type ClientEvent, type ConnectOptions, connect } from '../../client/index.ts';
import { Group } from '../router/watch/group.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();

export interface TestConnection {
  readonly db: Client;
  readonly group: Group;
  readonly events: ClientEvent[];
  /** The method and path of each request. */
  readonly requests: string[];
  fetch(url: string, init?: RequestInit): Promise<Response>;
  /** Compacts the history, for which the library has no method. */
  compact(revision: number): Promise<void>;
  /** Breaks every open response, as when a proxy restarts. */
  cut(): void;
  /** While this is true, each request fails before it is sent. */
  isDown: boolean;
}

export function inProcess(options: ConnectOptions = {}): TestConnection {
  const group = new Group();
  const events: ClientEvent[] = [];
  const requests: string[] = [];
  const open = new Set<AbortController>();
  const compact = async (revision: number) => {
    const init = { method: 'POST', body: JSON.stringify({ revision }) };
    const { ok } = await app.request('/v1/compact', init, group.env);
    if (!ok) throw new Error('it was not compacted');
  };
  const cut = () => {
    for (const controller of open) controller.abort();
  };
  const connection = { group, events, requests, isDown: false, compact, cut };
  const fetch = async (url: string, init: object = {}) => {
    const { method = 'GET', signal, ...rest } = init as RequestInit;
    const { pathname, search } = new URL(url);
    requests.push(`${method} ${pathname}${search}`);
    if (connection.isDown)
      throw new TypeError('fetch failed', { cause: { code: 'ECONNREFUSED', message: 'refused' } });
    const cutter = new AbortController();
    open.add(cutter);
    const both = AbortSignal.any([cutter.signal, ...(signal ? [signal] : [])]);
    const response = await app.request(
      pathname + search,
      { method, signal: both, ...rest },
      group.env,
    );
    if (!response.headers.get('content-type')?.startsWith('text/event-stream')) {
      open.delete(cutter);
      return response;
    }
    return new Response(
      response.body?.pipeThrough(new TransformStream(), { signal: both }),
      response,
    );
  };
  const db = connect({ fetch }, { onEvent: (event) => events.push(event), ...options });
  return Object.assign(connection, { db, fetch });
}

export async function until(description: string, condition: () => boolean): Promise<void> {
  for (let attempt = 0; attempt < 500; attempt++) {
    if (condition()) return;
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
  throw new Error(`never: ${description}`);
}
