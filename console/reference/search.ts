/** Full-text search of the manual's sections. */
import MiniSearch, { type SearchOptions } from 'minisearch';
import { type Chapter, plain, type Section } from './book.ts';

export interface Hit {
  readonly chapter: Chapter;
  readonly section: Section;
}

const hitsMax = 12;

/** The words that turn a topic into a question or a sentence. */
const stopWords = new Set(
  'a an and are can do does for how i in is it me much my of on the to what when where which why with'.split(
    ' ',
  ),
);

/** The manual describes a maximum as a limit. */
const synonyms = new Map([
  ['max', 'limit'],
  ['maximum', 'limit'],
]);

function processTerm(term: string): string | null {
  const word = term.toLowerCase();
  if (stopWords.has(word)) return null;
  // "restore", "restores" and "restoring" all become "restor".
  return synonyms.get(word) ?? word.replace(/(?<=\w{3})(ing|e[ds]?|(?<!s)s)$/, '');
}

/** A name such as `tenant-not-found` counts both as a whole and by its parts. */
const tokenize = (text: string): string[] => [
  ...(text.match(/[\p{L}\p{N}]+(?:[-_][\p{L}\p{N}]+)+/gu) ?? []),
  ...(text.match(/[\p{L}\p{N}]+/gu) ?? []),
];

/** Instructions for a task rank above the reference and the benchmarks, which repeat their words in many short sections. */
const weightOf = ({ name }: Chapter) =>
  name === 'recipes' ? 1.5 : name === 'client-reference' || name === 'benchmarks' ? 0.5 : 1;

const searchOptions: SearchOptions = {
  boost: { title: 6, chapter: 2 },
  // The reader may still be typing the last word.
  prefix: (_term, at, terms) => at === terms.length - 1,
};

/** Indexes the chapters, and returns a function that finds the best sections for a query. */
export function searchOf(chapters: readonly Chapter[]): (query: string) => readonly Hit[] {
  const hits = chapters.flatMap((chapter) =>
    chapter.sections.map((section) => ({ chapter, section })),
  );
  const boostDocument = (id: number) => (hits[id] ? weightOf(hits[id].chapter) : 1);
  const index = new MiniSearch({
    fields: ['title', 'chapter', 'text'],
    tokenize,
    processTerm,
    searchOptions: { ...searchOptions, boostDocument },
  });
  index.addAll(
    hits.map(({ chapter, section }, id) => ({
      id,
      title: section.title,
      chapter: chapter.title,
      text: plain(section.tokens.map(({ raw }) => raw).join('')),
    })),
  );
  return (query) => {
    const withEveryWord = index.search(query, { combineWith: 'AND' });
    const found = withEveryWord.length > 0 ? withEveryWord : index.search(query, { fuzzy: 0.2 });
    return found.slice(0, hitsMax).flatMap(({ id }) => hits[id] ?? []);
  };
}
