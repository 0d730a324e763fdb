/** The manual names only calls that are served. */
import { globSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { routes } from '../../../src/router/rest/table.ts';
import { createRouteFinder } from '../../../src/router/routing/find.ts';

test('each /v1 call that the manual names is served', () => {
  const manual = globSync('docs/!(decisions)/*.md').map((path) => readFileSync(path, 'utf8'));
  const named = [...manual.join('\n').matchAll(/`(GET|PUT|POST|DELETE) (\/v1\/[^`?\s]+)/g)];
  const find = createRouteFinder(routes);
  const missing = named.filter(([, method = '', path = '']) => {
    return find(new Request(`http://kv${path}`, { method }), path).kind !== 'route';
  });
  expect(named.length).toBeGreaterThan(10);
  expect(missing.map(([call]) => call)).toEqual([]);
});
