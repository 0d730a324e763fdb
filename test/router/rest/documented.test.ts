/** docs/reference/rest.md lists every error code with its status, and the manual names only calls that are served. */
import { globSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { routes } from '../../../src/router/rest/table.ts';
import { createRouteFinder } from '../../../src/router/routing/find.ts';
import { problems } from '../../../src/router/routing/problems.ts';

const page = readFileSync('docs/reference/rest.md', 'utf8');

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

test.each(Object.entries(problems))('the error %s is documented', (code, { status }) => {
  const rows = page.split('\n').filter((line) => /^\| \d{3}/.test(line));
  const row = rows.find((line) => line.includes(`\`${code}\``));
  expect(row?.split('|')[1]).toContain(String(status));
});
