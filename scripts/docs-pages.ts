/** The pages that `/docs` shows. The README's list of pages decides their order and their groups. */
import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { movedPages } from '../console/reference/moved-pages.ts';

const root = join(import.meta.dirname, '..');

interface ListedPage {
  /** The file's name without `.md`. It is the page's address, whichever directory holds the file. */
  readonly name: string;
  readonly directory: string;
  readonly group: string;
}

/**
 * Reads the section "Documentation" or "Pages". A group starts at a `###` heading, or at a list item
 * or table row that begins with bold text. The links to docs/ that follow are its pages.
 */
export function listedPages(readme: string): ListedPage[] {
  const [, rest = ''] = readme.split(/^## (?:Documentation|Pages)\r?$/m);
  const [section = ''] = rest.split(/^## /m);
  const parts = /^### (.+)|^[-*|] +\*\*(.+?):?\*\*|\]\(docs\/(\w+)\/([\w-]+)\.md/gm;
  const pages = new Map<string, ListedPage>();
  let group: string | undefined;
  for (const [, heading, label, directory = '', name] of section.matchAll(parts)) {
    group = heading ?? label ?? group;
    if (name && group && !pages.has(name)) pages.set(name, { name, directory, group });
  }
  if (pages.size === 0)
    throw new Error('README.md needs a "Documentation" section with groups of links to docs/');
  return [...pages.values()];
}

interface DocsPage extends ListedPage {
  readonly title: string;
  readonly text: string;
  /** Old names under which the router still serves the page's Markdown. */
  readonly formerNames: readonly string[];
}

export function readDocsPages(): DocsPage[] {
  const pages = listedPages(readFileSync(join(root, 'README.md'), 'utf8'));
  return pages.map((page) => {
    const source = readFileSync(join(root, 'docs', page.directory, `${page.name}.md`), 'utf8');
    const text = withFlatLinks(source.replace(/^<!--.*-->\r?\n/gm, ''), page.directory, pages);
    const title = /^# (.+)$/m.exec(text)?.[1]?.replaceAll('`', '') ?? page.name;
    const formerNames = Object.entries(movedPages)
      .filter(([from, to]) => !from.includes('#') && to.split('#')[0] === page.name)
      .map(([from]) => from);
    return { ...page, title, text, formerNames };
  });
}

/** `/docs` serves all pages side by side, so links must be relative to docs/ and name no page's directory. */
function withFlatLinks(text: string, from: string, pages: readonly ListedPage[]): string {
  return text.replace(/(?<=\]\()[^)#:]+(?=[#)])/g, (target) => {
    const path = posix.join(from, target);
    const isPage = pages.some(({ directory, name }) => path === `${directory}/${name}.md`);
    return isPage ? posix.basename(path) : path;
  });
}
