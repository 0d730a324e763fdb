/** Only the code that reads a store's old data knows of the releases before the last one. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { findFiles } from '../../support/find-files.ts';
import { lastRelease } from '../../support/released-worker.ts';

const lastMinor = Number(lastRelease.split('.')[1]);
const mayMention = /\/legacy(\/|\.ts$)|^src\/common\/gen\//;
const release = /(?<![\d.])0\.([1-9]\d*)\.\d+(?!\.?\d)|(?<=[Vv]ersions? )0\.([1-9]\d*)\b/g;

/** Returns the older releases that a text names. An IP address or another program's 0.0.4 is none. */
const oldReleasesIn = (text: string) =>
  [...text.matchAll(release)]
    .filter(([, minor, short]) => Number(minor ?? short) < lastMinor)
    .map(([name]) => name);

it('no source outside the legacy files names a release before the last one', () => {
  const files = findFiles(
    '{cli,client,console,etcd,scripts,self-hosted,src}/**/*.{ts,tsx,mjs,proto}',
    { cwd: '.' },
  )
    .map((path) => path.replaceAll('\\', '/'))
    .filter((path) => !mayMention.test(path));
  const found = files.flatMap((path) =>
    oldReleasesIn(readFileSync(path, 'utf8')).map((name) => `${path}: ${name}`),
  );
  expect(files.length).toBeGreaterThan(900);
  expect(found).toEqual([]);
});

it.each([
  ['// Version 0.2.0 records no names.', ['0.2.0']],
  ['up to 0.8.1, and in version 0.12', ['0.8.1', '0.12']],
  [`a leader of ${lastRelease}`, []],
  ['10.0.1.2, 0.1.0.0, version 0.0.4 and a share of 0.5', []],
])('finds the old releases in: %s', (text, expected) => {
  expect(oldReleasesIn(text)).toEqual(expected);
});
