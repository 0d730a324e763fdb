/** The pages of `/docs`: their groups, and links to pages that have moved. */
import { globSync, readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { expect, test } from 'vitest';
import { chaptersOf, idOf, searchChapters } from '../../console/reference/book.ts';
import { movedPages, redirectOf } from '../../console/reference/moved-pages.ts';
import { listedPages, readDocsPages } from '../../scripts/docs-pages.ts';

/**
 * Each line has a page and the sections that it has had in any release. Never remove one: add it to
 * `movedPages` instead.
 */
const released = readFileSync(`${import.meta.dirname}/released-sections.txt`, 'utf8')
  .trim()
  .split(/\r?\n/)
  .flatMap((line) => {
    const [page = '', ...paths] = line.split(' ');
    return ['', ...paths].map((path) => ({ page, path }));
  });

const pages = readDocsPages();
const names = pages.map(({ name }) => name);
const headings = new Map(
  pages.map(({ name, text }) => [name, ['', ...(text.match(/(?<=^#+ ).+/gm) ?? []).map(idOf)]]),
);

test('every released page and section still leads to one that exists', () => {
  expect(released.length).toBeGreaterThan(700);
  expect(released.filter((link) => !isServed(redirectOf(link) ?? link))).toEqual([]);
});

/** Whether `/docs` has this section, or this page if `path` is empty. */
function isServed({ page, path }: { page: string; path: string }): boolean {
  return headings.get(page)?.includes(path) ?? false;
}

test('every redirect leads to a section that exists, and hides none', () => {
  const locationOf = (link: string) => {
    const [page = '', path = ''] = link.split('#');
    return { page, path };
  };
  const wrong = Object.entries(movedPages).filter(
    ([from, to]) => isServed(locationOf(from)) || !isServed(locationOf(to)),
  );
  expect(wrong).toEqual([]);
});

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

test('a search for a common task finds its recipe first', () => {
  const chapters = chaptersOf(pages);
  const first = (query: string) => searchChapters(chapters, query.split(' '))[0]?.section.title;
  expect(['session', 'cron', 'rate limit', 'redis'].map(first)).toEqual([
    'Keep a session',
    'Run a cron job once',
    'Apply a rate limit',
    'Replace Redis',
  ]);
});

test.each([
  ['old', 'part', { page: 'new', path: 'part' }],
  ['merged', 'part', { page: 'new', path: 'section' }],
  ['old', 'split', { page: 'other', path: 'section' }],
  ['new', '', null],
  ['constructor', '', null],
])('a link to %s#%s redirects to %j', (page, path, target) => {
  const moved = { old: 'new', merged: 'new#section', 'old#split': 'other#section' };
  expect(redirectOf({ page, path }, moved)).toEqual(target);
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
