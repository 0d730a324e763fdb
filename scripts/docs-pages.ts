/** The pages that `/docs` shows. docs/README.md decides their order and their groups. */
import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';

const root = join(import.meta.dirname, '..');

interface ListedPage {
  /** The file's name without `.md`. It is the page's address, whichever directory holds the file. */
  readonly name: string;
  readonly directory: string;
  readonly group: string;
}

/** Each `##` heading of the index starts a group, and each list item starts with a link to a page. */
export function listedPages(index: string): ListedPage[] {
  return index.split(/^## /m).flatMap((section) => {
    const [group = ''] = section.split(/\r?\n/);
    const links = section.matchAll(/^(?:-|\d+\.) \[[^\]]+\]\((\w+)\/([a-z-]+)\.md\)/gm);
    return [...links].map(([, directory = '', name = '']) => ({ name, directory, group }));
  });
}

interface DocsPage extends ListedPage {
  readonly title: string;
  readonly text: string;
}

export function readDocsPages(): DocsPage[] {
  const pages = listedPages(readFileSync(join(root, 'docs', 'README.md'), 'utf8'));
  return pages.map((page) => {
    const source = readFileSync(join(root, 'docs', page.directory, `${page.name}.md`), 'utf8');
    const text = withFlatLinks(source.replace(/^<!--.*-->\r?\n/gm, ''), page.directory, pages);
    const title = /^# (.+)$/m.exec(text)?.[1]?.replaceAll('`', '') ?? page.name;
    return { ...page, title, text };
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
