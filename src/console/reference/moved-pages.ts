/**
 * Pages of docs/ that were renamed, merged or removed, so that old links to `/docs` still work.
 * Each entry maps an old name to a current one, both without `.md`: `running: 'quickstart'`. The
 * target may name a section: `'self-hosting#backups'`.
 */
export const movedPages: Readonly<Record<string, string>> = {};

interface Location {
  readonly page: string;
  /** The ID of a section, or empty for the top of the page. */
  readonly path: string;
}

/** Where an old link leads now, or null if its page has not moved. */
export function redirectOf({ page, path }: Location, moved = movedPages): Location | null {
  const target = Object.hasOwn(moved, page) ? moved[page] : undefined;
  if (target === undefined) return null;
  const [name = '', section = path] = target.split('#');
  return { page: name, path: section };
}
