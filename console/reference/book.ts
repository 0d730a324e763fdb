/** The documentation: its pages in reading order, and their sections for the search. */
import { lexer, type Token, type TokensList } from 'marked';

export interface Chapter {
  /** The name that links use, without `.md`. */
  readonly name: string;
  readonly title: string;
  /** Its group in docs/README.md. */
  readonly group: string;
  readonly sections: readonly Section[];
}

export interface Section {
  /** The anchor of the heading, or empty for the top of the page. */
  readonly id: string;
  readonly title: string;
  /** The heading level, where 1 is the page's title. */
  readonly depth: number;
  /** The section's blocks, starting with its heading. */
  readonly tokens: readonly Token[];
}

/** An entry of /docs/book.json. */
export type BookPage = Pick<Chapter, 'name' | 'title' | 'group'> & { readonly text: string };

export function chaptersOf(pages: readonly BookPage[]): readonly Chapter[] {
  return pages.map(({ name, title, group, text }) => ({
    name,
    title,
    group,
    sections: sectionsOf(title, lexer(text)),
  }));
}

function sectionsOf(title: string, tokens: TokensList): Section[] {
  const sections = [{ id: '', title, depth: 1, tokens: [] as Token[] }];
  const uses = new Map<string, number>();
  for (const token of tokens) {
    if (token.type === 'heading') {
      const anchor = idOf(token.text);
      const earlier = uses.get(anchor) ?? 0;
      uses.set(anchor, earlier + 1);
      // GitHub numbers repeated headings in the same way.
      const id = earlier === 0 ? anchor : `${anchor}-${earlier}`;
      if (token.depth > 1)
        sections.push({ id, title: plain(token.text), depth: token.depth, tokens: [] });
    }
    sections.at(-1)?.tokens.push(token);
  }
  return sections;
}

export const plain = (markdown: string): string => markdown.replace(/[`*]|\]\([^)]*\)|\[/g, '');

/** Builds a heading's anchor as GitHub does, so that links work on both sites. */
const idOf = (heading: string): string =>
  plain(heading)
    .toLowerCase()
    .replace(/[^\p{L}\p{N}\s_-]/gu, '')
    .trim()
    .replace(/\s/g, '-');
