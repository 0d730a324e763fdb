/** A client of a whole deployment in virtual time, behind a proxy that a test controls. */
import { type ClientEvent, connect } from '../../client/index.ts';
import { Bucket, Deployment } from '../sim/disaster.ts';
import type { JsonResponse } from '../sim/fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

export type Simulated = ReturnType<typeof deploy>;

function deploy(vars: Readonly<Record<string, string>>) {
  beginIsolate();
  const fleet = new Deployment(new Bucket(), { BACKUP_EVERY: '', ...vars });
  const serve = (url: string, init?: RequestInit) => fleet.stream(new Request(url, init));
  const requests: string[] = [];
  const events: ClientEvent[] = [];
  let connections = new AbortController();
  const proxy = {
    /** Responds in place of the service, unless it returns undefined. */
    answer: undefined as ((url: string) => Response | undefined) | undefined,
    /** Breaks every open response. */
    cut() {
      connections.abort();
      connections = new AbortController();
    },
    async fetch(url: string, init: RequestInit = {}) {
      requests.push(`${init.method} ${new URL(url).pathname}`);
      const response = proxy.answer?.(url) ?? (await serve(url, init));
      return new Response(response.body?.pipeThrough(new TransformStream(), connections), response);
    },
  };
  async function api(
    method: string,
    path: string,
    body?: object,
    more = {},
  ): Promise<JsonResponse> {
    const headers = { authorization: 'Bearer secret', ...more };
    const init = { method, headers, body: body ? JSON.stringify(body) : null };
    const response = await serve(`https://quorate${path}`, init);
    return { status: response.status, json: await response.json().catch(() => null) };
  }
  const db = connect(proxy, { token: 'secret', onEvent: (event) => events.push(event) });
  const direct = connect({ fetch: serve }, { token: 'secret' });
  return { fleet, serve, api, proxy, requests, events, db, direct };
}

export async function simulated(
  run: (deployment: Simulated) => Promise<void>,
  vars = {},
): Promise<void> {
  const deployment = deploy(vars);
  // The client measures its timeouts with this clock.
  performance.now = Date.now;
  try {
    await deployment.fleet.world.settle(deployment.direct.get('a').then(() => run(deployment)));
  } finally {
    Reflect.deleteProperty(performance, 'now');
  }
}
