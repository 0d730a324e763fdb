/** The tables of variables, with the text of `quorate serve --help`. */
import { prefixableNames } from '../../cli/system/environment.ts';
import { variablesHelp } from '../../self-hosted/node/settings.ts';
import { code, prose, table } from './markdown.ts';

const shortNames = new RegExp(
  `\\b(${prefixableNames.filter((name) => !name.startsWith('QUORATE_')).join('|')}|AWS_\\*)(?!\\w)`,
  'g',
);

/** The manual spells each variable with its prefix, because an application's Worker reads only that name. */
export const withPrefixes = (text: string): string => text.replace(shortNames, 'QUORATE_$1');

/** The arguments are the words of a heading in the help. */
export function variableTable(...heading: string[]): string {
  const sections = variablesHelp.trim().split('\n\n');
  const section = sections.find((text) => text.startsWith(`${heading.join(' ')}:`)) ?? '';
  const rows = [...section.replace(/\n {3,}/g, ' ').matchAll(/^ {2}(\w+) +(.+)$/gm)];
  return table(
    ['Variable', 'Description'],
    rows.map(([, name = '', help = '']) => [code(name), prose(help)]),
  );
}
