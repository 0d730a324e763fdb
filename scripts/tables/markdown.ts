/** Formats the generated tables. */

export function table(headings: readonly string[], rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) throw new Error(`The table "${headings.join(', ')}" has no rows`);
  const line = (cells: readonly string[]) =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`;
  return [line(headings), `|${'---|'.repeat(headings.length)}`, ...rows.map(line)].join('\n');
}

export const code = (text: string): string => `\`${text}\``;

/** Flags, variables, paths and placeholders. Markdown would take some for emphasis or HTML. */
const literals =
  /(?<![\w/*-])(?:--[a-z][\w-]*|[A-Z]+_[A-Z_*]+|\/[a-z][\w/{}]*|[a-z][a-z0-9]*:\/\/[\w:/.]*\w|<\w+>|\*)/g;

/** Converts plain help text, which starts in lowercase, into the text of a cell. */
export function prose(help: string): string {
  const text = help.replaceAll('\n', ' ').replace(literals, code);
  // etcd's name and a list of values keep their case.
  return /^(etcd|\w+ or \w+,)/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1);
}
