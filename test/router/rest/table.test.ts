/** The route table describes exactly what /v1 serves. */

import * as v from 'valibot';
import { beforeEach, describe, expect, test } from 'vitest';
import type { RouterEnv } from '../../../src/router/env.ts';
import { routes } from '../../../src/router/rest/table.ts';
import { createRouter } from '../../support/router.ts';
import { withReports } from '../support/reports.ts';
import { nameOf, sampleOf, setup } from '../support/route-samples.ts';
import { Group } from '../watch/group.ts';

const app = createRouter();
const methods = ['GET', 'HEAD', 'PUT', 'POST', 'DELETE', 'PATCH'];
let env: RouterEnv;

beforeEach(async () => {
  env = withReports(new Group().env);
  for (const [method, path, body] of setup)
    expect((await app.request(path, { method, body }, env)).ok).toBe(true);
});

describe('each route responds as it declares', () => {
  test.each(routes.map((route) => [nameOf(route), route] as const))('%s', async (_, route) => {
    const { path, body, headers = {}, problem } = sampleOf(route);
    // A restore into an existing tenant needs the registry, which this group lacks.
    if (route.path === '/v1/restore') env = withReports(new Group().env, { born: false });
    const init = { method: route.method, headers, ...(body === undefined ? {} : { body }) };
    const response = await app.request(path, init, env);
    const type = response.headers.get('content-type') ?? '';
    if (problem !== undefined) {
      expect(await response.json()).toMatchObject({ code: problem });
      return;
    }
    const content = route.responses[response.status];
    expect(Object.keys(content ?? {}), `${response.status}`).toContain(type);
    const schema = content?.[type];
    if (schema && !route.streams) v.parse(schema, await response.json());
    else await response.body?.cancel();
  });
});

describe('nothing else is served', () => {
  const paths = [...new Set(routes.map(({ path }) => path))];
  const sampleAt = (path: string) => {
    const route = routes.find((item) => item.path === path && item.when === undefined);
    return sampleOf(route ?? (routes[0] as never)).path.replace(/\?.*/, '');
  };

  test.each(paths)('%s: other methods are 405, with Allow', async (path) => {
    const rows = routes.filter((item) => item.path === path);
    const offered = rows.flatMap(({ method, streams }) =>
      method === 'GET' && !streams ? ['GET', 'HEAD'] : [method],
    );
    const allow = [...new Set([...offered, 'OPTIONS'])].join(', ');
    for (const method of methods.filter((item) => !offered.includes(item as never))) {
      const response = await app.request(sampleAt(path), { method }, env);
      expect([method, response.status, response.headers.get('allow')]).toEqual([
        method,
        405,
        allow,
      ]);
    }
  });

  test.each([
    ...paths.filter((path) => !path.includes('{')).map((path) => `${path}x`),
    ...['/v1', '/v1/', '/v1/x', '/v1/KV', '/v1//kv', '/v1/txn/', '/v1/status/x'],
    ...['/v1/leases/', '/v1/leases/7/', '/v1/leases/7/x', '/v1/leases//keepalive', '/v1/elections'],
  ])('%s is 404, whatever the method', async (path) => {
    for (const method of methods)
      expect([method, (await app.request(path, { method }, env)).status]).toEqual([method, 404]);
  });

  test.each([
    ['GET', '/v1/locks/'],
    ['POST', '/v1/locks//renew'],
    ['GET', '/v1/elections/'],
  ])('%s %s names no lock and is 404', async (method, path) => {
    expect((await app.request(path, { method }, env)).status).toBe(404);
  });
});
