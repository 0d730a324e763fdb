/** Every test file runs in .ci/run or in the nightly workflow. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { findFiles } from '../../support/find-files.ts';
import { projectFiles, unitFiles } from '../../support/projects.ts';

const root = join(import.meta.dirname, '../../..');
const find = (patterns: readonly string[]) =>
  patterns
    .flatMap((pattern) => findFiles(pattern, { cwd: root }))
    .filter((file) => !file.includes('node_modules/'));
/** Returns a script without its comments. */
const commandsOf = (path: string) =>
  readFileSync(join(root, path), 'utf8').replace(/^\s*#.*/gm, '');

/** package.test.ts runs this file against the installed package. */
const example = 'examples/backend/worker.test.ts';

it('every test file belongs to a Vitest project', () => {
  const elsewhere = new Set(find(unitFiles.exclude.filter((glob) => glob.startsWith('test/'))));
  const units = find(unitFiles.include).filter((file) => !elsewhere.has(file));
  const included = [...units, ...find(Object.values(projectFiles).flat())];
  const all = find(['{bench,examples,scripts,src,test}/**/*.{test,spec}.*']);
  expect(all.length).toBeGreaterThan(0);
  expect([...included, example].toSorted()).toEqual(all.toSorted());
  expect(commandsOf('test/methods/e2e/package.test.ts')).toContain('tests of examples/backend');
});

it('.ci/run runs every project of `npm test`, with its long tests', () => {
  expect(commandsOf('.ci/run')).toMatch(/^stage env LONG_TESTS=true (\w+=\w+ )*npm test$/m);
});

it('the nightly workflow runs every test with real programs that .ci/run does not', () => {
  expect(commandsOf('.github/workflows/nightly.yml')).toMatch(/run: (\w+=\w+ )*\.ci\/programs$/m);
  const [, exclusions] =
    /^TEST_SKIPS=fail npm run test:etcd --((?: --exclude '\S+')*) "\$@"$/m.exec(
      commandsOf('.ci/programs'),
    ) ?? expect.unreachable('.ci/programs must run `npm run test:etcd` without a filter');

  expect(commandsOf('.ci/run')).toMatch(/^\s*stage \.ci\/etcd$/m);
  const patterns = [...`${exclusions}`.matchAll(/'(\S+)'/g)].map(([, glob]) => `test/${glob}`);
  for (const file of find(patterns)) expect(commandsOf('.ci/etcd')).toContain(file);
});

it('.ci/run runs the tests of migration and of etcd’s snapshot files', () => {
  expect(commandsOf('.ci/etcd')).toContain('test/methods/etcd/{migrate,snapshot-file}.test.ts');
});
