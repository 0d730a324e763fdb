/** Requests for keys take the same way into the router as all others. */
import { expect, it } from 'vitest';
import { createRouter } from '../../src/router/app.ts';
import { Group } from './watch/group.ts';

it.each(['/v1/kv/a', '/v3/kv/range', '/version'])('Hono routes %s', async (path) => {
  const app = createRouter();
  const seen: string[] = [];
  const match = app.router.match.bind(app.router);
  app.router.match = (method, routed) => {
    seen.push(routed);
    return match(method, routed);
  };
  const response = await app.fetch(new Request(`http://x/t/acme${path}`), new Group().env);
  expect(seen).toEqual([path]);
  expect(response.headers.get('cache-control')).toContain('no-store');
});

it('a key may contain an unencoded line separator, as a self-hosted server passes it on', async () => {
  const request = Object.defineProperty(new Request('http://x/'), 'url', {
    value: '/v1/kv/a\u2028b',
  });
  const response = await createRouter().fetch(request, new Group().env);
  expect(await response.json()).toMatchObject({ code: 'key-not-found' });
});
