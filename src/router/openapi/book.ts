/**
 * The documentation for AI assistants. `/llms.txt` lists its pages and all operations, and each
 * page has its own path, such as `/docs/quickstart.md`.
 */
import { pages } from '../../common/gen/console.ts';
import { unpacked } from '../http/packed.ts';
import type { OpenApi } from './document.ts';

interface Chapter {
  readonly name: string;
  readonly title: string;
  /** The page's Markdown. */
  readonly text: string;
}

let book: readonly Chapter[] | null = null;

async function loadManual(): Promise<readonly Chapter[]> {
  book ??= await new Response(unpacked(pages.docs.files['book.json']?.gzip ?? '')).json();
  return book ?? [];
}

/** Ignores the directory, which messages include. Returns null if there is no such page. */
export async function chapterAt(file: string): Promise<string | null> {
  const chapters = await loadManual();
  const base = file.replace(/^\w+\//, '');
  return chapters.find(({ name }) => `${name}.md` === base)?.text ?? null;
}

/** `root` is the router's mount path. */
export async function indexOf({ info, paths }: OpenApi, root: string): Promise<string> {
  const chapters = await loadManual();
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(
      ([method, { summary }]) => `- \`${method.toUpperCase()} ${path}\`: ${summary}`,
    ),
  );
  return `# ${info.title}

> ${info.description}

## Documentation

${chapters.map(({ name, title }) => `- [${title}](${root}/docs/${name}.md)`).join('\n')}

## Operations

[openapi.json](${root}/openapi.json) describes the parameters, fields, examples and errors of each operation.

${operations.join('\n')}
`;
}
