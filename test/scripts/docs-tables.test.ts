/** The manual's generated tables match the source. */
import { globSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { pagesWithTables, withFreshTables } from '../../scripts/docs-tables.ts';
import { withPrefixes } from '../../scripts/tables/variables.ts';
import { variablesHelp } from '../../self-hosted/node/settings.ts';
import { settings } from '../../src/common/settings/settings.ts';

test.each(pagesWithTables())('$path is up to date; if not, run npm run gen', async ({ text }) => {
  expect(text).toBe(await withFreshTables(text));
});

test('compatibility.md describes only flags that its generated list has', () => {
  const page = readFileSync('docs/reference/compatibility.md', 'utf8');
  const flagsIn = (lines: RegExp) =>
    page
      .match(lines)
      ?.join()
      .match(/--[a-z][\w-]+/g) ?? [];
  expect(flagsIn(/^\| `--[^|]+/gm)).toContain('--name');
  expect(flagsIn(/^`--.+/gm)).toEqual(expect.arrayContaining(flagsIn(/^\| `--[^|]+/gm)));
});

test('the manual names every variable of the help and of the table of settings', () => {
  const files = globSync('docs/{operate,reference}/*.md');
  const manual = files.map((file) => readFileSync(file, 'utf8')).join();
  const ofHelp = variablesHelp.match(/(?<=^ {2})[A-Z]\w+/gm) ?? [];
  const names = [...ofHelp, ...Object.values(settings).map(({ name }) => name)];
  expect(names.filter((name) => !manual.includes(`\`${withPrefixes(name)}\``))).toEqual([]);
});

test('the manual spells variables with their prefix, so that they work in any Worker', () => {
  const pages = globSync('docs/{start,develop,operate,reference,etcd}/*.md').filter(
    (file) => !/(older-data|configuration)\.md$/.test(file),
  );
  const short = pages.flatMap((file) =>
    readFileSync(file, 'utf8')
      .split('\n')
      .filter((line) => !/short name|without the prefix/.test(line))
      .flatMap((line) => line.match(/(?<=`)[A-Z_]+(?=[`=])/g) ?? [])
      .filter((name) => withPrefixes(name) !== name)
      .map((name) => `${file}: ${name}`),
  );
  expect(pages.length).toBeGreaterThan(30);
  expect(short).toEqual([]);
});

test('a generator replaces the text between its marker and the next empty line', async () => {
  const page = await withFreshTables('Before\n\n<!-- npm run gen: errors -->\n| old |\n\nAfter\n');
  expect(page).toMatch(/^Before\n\n<!-- npm run gen: errors -->\n(\|.*\|\n){40,}\nAfter\n$/);
  expect(page).toContain('| 409 `lock-held` | The lock is held by another client (retryable) |');
  expect(page).not.toContain('| old |');
});

test.each([
  ['nothing', 'no generator called nothing'],
  ['flags tenants nothing', 'no command "quorate tenants nothing"'],
])('the marker "%s" is an error', async (call, message) => {
  await expect(withFreshTables(`<!-- npm run gen: ${call} -->\n`)).rejects.toThrow(message);
});
