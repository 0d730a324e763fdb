/** The documentation: its pages in reading order, and their sections for the search. */
import { lexer, type TokensList } from 'marked';

export interface Chapter {
  /** The name that links use, without `.md`. */
  readonly name: string;
  readonly title: string;
  /** Its group in docs/README.md. */
  readonly group: string;
  readonly tokens: TokensList;
  readonly sections: readonly Section[];
}

export interface Section {
  /** The anchor of the heading, or empty for the top of the page. */
  readonly id: string;
  readonly title: string;
  /** The heading level, where 1 is the page's title. */
  readonly depth: number;
  /** The section's text in lowercase, for searching. */
  readonly words: string;
}

/** An entry of /docs/book.json. */
export type BookPage = Pick<Chapter, 'name' | 'title' | 'group'> & { readonly text: string };

export function chaptersOf(pages: readonly BookPage[]): readonly Chapter[] {
  return pages.map(({ name, title, group, text }) => {
    const tokens = lexer(text);
    return { name, title, group, tokens, sections: sectionsOf(title, tokens) };
  });
}

function sectionsOf(title: string, tokens: TokensList): Section[] {
  const sections = [{ id: '', title, depth: 1, words: title.toLowerCase() }];
  for (const token of tokens) {
    if (token.type === 'heading' && token.depth > 1)
      sections.push({
        id: idOf(token.text),
        title: plain(token.text),
        depth: token.depth,
        words: '',
      });
    const last = sections.at(-1);
    if (last) last.words += `\n${plain(token.raw).toLowerCase()}`;
  }
  return sections;
}

const plain = (markdown: string): string => markdown.replace(/[`*]|\]\([^)]*\)|\[/g, '');

/** Builds a heading's anchor as GitHub does, so that links work on both sites. */
export const idOf = (heading: string): string =>
  plain(heading)
    .toLowerCase()
    .replace(/[^\p{L}\p{N}\s_-]/gu, '')
    .trim()
    .replace(/\s/g, '-');

export interface Hit {
  readonly chapter: Chapter;
  readonly section: Section;
}

const hitsMax = 12;

/** Returns the sections that contain every word. Sections with a word in their title come first. */
export function searchChapters(
  chapters: readonly Chapter[],
  words: readonly string[],
): readonly Hit[] {
  const hits = chapters.flatMap((chapter) =>
    chapter.sections
      .filter((section) => words.every((word) => section.words.includes(word)))
      .map((section) => ({ chapter, section })),
  );
  // Only the start of a word counts, or "rate" would match every title with "Quorate".
  const spaced = (text: string) => ` ${text.toLowerCase()}`.replace(/\W+/g, ' ');
  const matchesTitle = ({ section }: Hit) =>
    words.some((word) => spaced(section.title).includes(spaced(word)));
  const { named = [], others = [] } = Object.groupBy(hits, (hit) =>
    matchesTitle(hit) ? 'named' : 'others',
  );
  return [...named, ...others].slice(0, hitsMax);
}
