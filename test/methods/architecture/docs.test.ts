/** Pages, files and functions that the documentation or comments refer to must exist. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { findFiles } from '../../support/find-files.ts';

const root = join(import.meta.dirname, '..', '..', '..');
const read = (path: string) => readFileSync(join(root, path), 'utf8');
const find = (...patterns: string[]) =>
  findFiles(patterns, { cwd: root, exclude: (name) => /node_modules|^gen$/.test(name) });
const headingsOf = (page: string) =>
  [...read(page).matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replace(/[^\p{L}\p{N}\s_-]/gu, '')
      .replace(/\s/g, '-'),
  );

describe('the documentation', () => {
  it('links only to files that exist', () => {
    const pages = find(
      '*.md',
      '{docs,cli,client,console,etcd,self-hosted,src,test,examples,bench}/**/*.md',
    );
    const broken = pages.flatMap((page) =>
      [...read(page).matchAll(/\]\(([^)#:]+)(?:#[^)]*)?\)/g)]
        .map(([, target = '']) => target)
        .filter((target) => !existsSync(join(root, dirname(page), target)))
        .map((target) => `${page}: ${target}`),
    );
    expect(pages.length).toBeGreaterThan(10);
    expect(broken).toEqual([]);
  });

  it('links only to headings that exist', () => {
    const broken = find('*.md', '{docs,cli,client,console,etcd,self-hosted,src}/**/*.md').flatMap(
      (page) =>
        [...read(page).matchAll(/\]\(([^)#:]*\.md)?#([^)]+)\)/g)]
          .filter(([, target, id = '']) => {
            const file = target ? join(dirname(page), target) : page;
            return !headingsOf(file).includes(id);
          })
          .map(([link]) => `${page}: ${link}`),
    );
    expect(broken).toEqual([]);
  });

  it('sends no user to the design decisions, which `/docs` does not serve', () => {
    const pages = find('docs/{start,develop,operate,etcd,reference}/*.md');
    expect(pages.length).toBeGreaterThan(30);
    expect(pages.filter((page) => read(page).includes('](../decisions/'))).toEqual([]);
  });

  it('has every page and section that the console links to', () => {
    const links = find('console/**/*.tsx').flatMap((source) => [
      ...read(source).matchAll(/docs\/#\/([\w-]+)\/([\w-]*)/g),
    ]);
    const broken = links.filter(
      ([, page, id = '']) =>
        !find(`docs/*/${page}.md`).some((file) => ['', ...headingsOf(file)].includes(id)),
    );
    expect(links.length).toBeGreaterThan(2);
    expect(broken.map(([link]) => link)).toEqual([]);
  });

  it('has every page and section that a comment refers to', () => {
    const sources = find(
      '{cli,client,console,etcd,self-hosted,src,test,scripts,bench,examples}/**/*.{ts,proto,js,mjs}',
    );
    const reference =
      /(?<![\w/])((?:docs\/[\w/-]+|(?:client|etcd|self-hosted|src)[\w/-]*\/README)\.md)\b(?:#([\w-]+))?/g;
    const broken = sources.flatMap((source) =>
      [...read(source).matchAll(reference)]
        .filter(
          ([, page = '', id]) =>
            !existsSync(join(root, page)) || (id && !headingsOf(page).includes(id)),
        )
        .map(([link]) => `${source}: ${link}`),
    );
    expect(sources.length).toBeGreaterThan(100);
    expect(broken).toEqual([]);
  });

  it('names only functions that exist in the given files, in the maps of the code', () => {
    const page = read('docs/contribute/architecture.md') + read('src/README.md');
    const rows = [...page.matchAll(/^\|[^|]+\| (`[^|]+`) \| `([^`|]+)` \|$/gm)];
    const steps = [...page.matchAll(/`(\w+)`\s+\(`([\w/.-]+\.ts)`\)/g)];
    const wrong = [...rows, ...steps].flatMap(([, names = '', path = '']) => {
      const file = /^(cli|etcd|self-hosted)\//.test(path) ? path : join('src', path);
      if (!existsSync(join(root, file))) return [`no ${file}`];
      const source = read(file);
      return (names.match(/\w+/g) ?? [])
        .filter(
          (name) => !new RegExp(`(function\\*? |class |^  [\\w* ]*)${name}\\b`, 'm').test(source),
        )
        .map((name) => `${file} has no ${name}`);
    });
    expect(rows.length).toBeGreaterThan(30);
    expect(wrong).toEqual([]);
  });
});
