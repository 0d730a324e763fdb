/** Every shell block can be pasted into bash, and into an interactive zsh without settings. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { findFiles } from '../../support/find-files.ts';
import { shellBlocks } from '../../support/shell.ts';

const quoted = /\\.|'[^']*'|"(?:\\.|[^"\\])*"/gs;

function hazardsIn(block: string): string[] {
  const unquoted = block.replace(quoted, '_');
  const expanded = block.replace(quoted, (text) => (text.startsWith('"') ? text : '_'));
  return Object.entries({
    'a comment, which zsh treats as words': /(^|[\s;])#/.test(unquoted),
    'a pattern, which zsh refuses if no file matches': /(?<!\$)\?|=\S*[*[]/.test(unquoted),
    'a history expansion': /![^\s=(]/.test(expanded),
    'a prompt or output': /^(\$ |\{\S)/m.test(unquoted),
    'a placeholder that is a redirection': /<[\w-]+>/.test(unquoted),
  }).flatMap(([hazard, isFound]) => (isFound ? [hazard] : []));
}

it.each([
  'npm start  # serves',
  '# First:\nnpm start',
  'curl $KV/v1/kv?prefix=a',
  'quorate put a "hello!world"',
  '$ npm start',
  'curl $KV\n{"revision":2}',
  'quorate get <key>',
])('%j cannot be pasted', (block) => {
  expect(hazardsIn(block)).toHaveLength(1);
});

it('every page has only shell blocks that can be pasted', () => {
  const pages = findFiles(
    ['*.md', '{docs,cli,client,console,etcd,self-hosted,src,test,examples,bench,deploy}/**/*.md'],
    {
      cwd: '.',
      exclude: (name) => name.includes('node_modules'),
    },
  );
  const blocks = pages.flatMap((page) =>
    shellBlocks(readFileSync(page, 'utf8').replace(/```(bash|zsh|shell|console)$/gm, '```sh'))
      .filter((block) => !block.startsWith('#!'))
      .map((block) => ({ page, block, hazards: hazardsIn(block) })),
  );
  expect(blocks.length).toBeGreaterThan(100);
  expect(blocks.filter(({ hazards }) => hazards.length > 0)).toEqual([]);
});
