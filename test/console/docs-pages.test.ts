/** The pages of `/docs`: their groups and links. */
import { globSync } from 'node:fs';
import { basename } from 'node:path';
import { expect, test } from 'vitest';
import { chaptersOf } from '../../console/reference/book.ts';
import { searchOf } from '../../console/reference/search.ts';
import { listedPages, readDocsPages } from '../../scripts/docs-pages.ts';

const pages = readDocsPages();
const names = pages.map(({ name }) => name);

test('the index lists every page, and no two pages share a name', () => {
  const files = globSync('docs/*/**/*.md').filter((file) => !file.includes('decisions'));
  expect(files.map((file) => basename(file, '.md')).sort()).toEqual(names.toSorted());
});

test('served pages link to each other by name, without directories', () => {
  const links = pages.flatMap(({ text }) => [...text.matchAll(/\]\(([^)#:]+)\.md/g)]);
  const targets = links.map(([, target = '']) => target);
  const others = targets.filter((target) => !names.includes(target));
  expect(targets).toContain('client');
  expect(others.filter((target) => !/^(decisions|\.\.)\//.test(target))).toEqual([]);
  expect(others.filter((target) => names.includes(basename(target)))).toEqual([]);
});

const chapters = chaptersOf(pages);
const search = searchOf(chapters);
const first = (query: string) => search(query)[0]?.section.title;

test('no two sections of a page have the same anchor', () => {
  const anchors = chapters.flatMap(({ name, sections }) =>
    sections.map(({ id }) => `${name}#${id}`),
  );
  expect(anchors).toEqual([...new Set(anchors)]);
  expect(anchors).toContain('client-reference#procedure-1');
});

test.each(['take a lock', 'how do I take a lock?', 'take a loc'])(
  'a search for "%s" finds its section first',
  (query) => {
    expect(first(query)).toBe('Take a lock');
  },
);

test.each([
  ...['run later', 'background job', 'delayed job', 'alarm', 'cron'].map((query) => [
    query,
    'scheduled-work',
  ]),
  ['mutex', 'quickstart'],
])('a search for "%s" finds the page %s', (query, page) => {
  expect(search(query).map(({ chapter }) => chapter.name)).toContain(page);
});

test('a search for a maximum finds the limits', () => {
  const [best] = search('max transaction size');
  expect([best?.chapter.name, best?.section.title]).toEqual(['limits', 'Transactions']);
});

test('a search for a feature does not start with its benchmarks', () => {
  expect(search('watch')[0]?.chapter.name).toMatch(/^(?!benchmarks)/);
});

test('a search for a common task finds its recipe first', () => {
  expect(['session', 'cron', 'rate limit', 'redis'].map(first)).toEqual([
    'Keep a session',
    'Run a cron job once',
    'Apply a rate limit',
    'Replace Redis',
  ]);
});

test.each(['\n', '\r\n'])('pages are grouped as the index lists them, with %j', (newline) => {
  const index = [
    'See [y](x/y.md).',
    '## Start',
    '1. [a](x/a.md): see also [c](x/c.md)',
    '- [b](x/b.md)',
    '## More',
    '- [c](x/c.md)',
    '- [Decisions](decisions/README.md)',
  ];
  expect(listedPages(index.join(newline))).toEqual([
    { name: 'a', directory: 'x', group: 'Start' },
    { name: 'b', directory: 'x', group: 'Start' },
    { name: 'c', directory: 'x', group: 'More' },
  ]);
});

test('each page before the deployment ends with a link to the next', () => {
  const links = pages.slice(0, 4).map(({ text }) => /\(([\w-]+)\.md\)\.\s*$/.exec(text)?.[1]);
  expect(links).toEqual(names.slice(1, 5));
});
