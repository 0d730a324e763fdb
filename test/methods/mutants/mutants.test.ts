import { describe, expect, it } from 'vitest';
import { mutants } from './catalogue.ts';
import { type Mutant, mutate, readFiles, testFilesOf } from './mutant.ts';

const sources = new Map([
  ['one.ts', 'class Door {\n  open(to: number): void {\n    if (to > 1) return;\n  }\n}\n'],
  [
    'two.ts',
    'class Gate {\n  open(): void {}\n}\nfunction shut(): boolean {\n  return (\n    !1);\n}',
  ],
]);

function mutantOf(within: string, find: string): Mutant {
  return { rule: 1, bug: 'a bug', within, find, replace: 'BUG', foundBy: 'a test' };
}

describe('mutate', () => {
  it.each([
    ['a method', mutantOf('open', 'if (to > 1)'), 'one.ts', '    BUG return;'],
    ['a method of one class', mutantOf('Gate.open', '{}'), 'two.ts', 'open(): void BUG'],
    ['a function, however it is formatted', mutantOf('shut', '(!1)'), 'two.ts', '  return BUG;'],
  ])('replaces the tokens in %s', (_, mutant, path, expected) => {
    const changed = mutate(sources, mutant);
    expect(changed.path).toBe(path);
    expect(changed.source).toContain(expected);
  });

  it.each([
    ['the function does not exist', mutantOf('close', '1'), 'no function is named close'],
    ['the tokens do not occur', mutantOf('open', 'to > 2'), 'open has `to > 2` 0 times'],
    ['the tokens occur more than once', mutantOf('open', 'void'), 'open has `void` 2 times'],
  ])('throws if %s', (_, mutant, message) => {
    expect(() => mutate(sources, mutant)).toThrow(message);
  });
});

it('each mutant in the catalogue matches the source and a test', { tags: 'long' }, () => {
  const [code, tests] = [
    readFiles('{cli,client,console,etcd,self-hosted,src}/**/*.ts'),
    readFiles('test/**/*.test.ts'),
  ];
  expect(mutants.length).toBeGreaterThan(0);
  for (const mutant of mutants) {
    expect.soft(() => mutate(code, mutant), mutant.bug).not.toThrow();
    expect.soft(testFilesOf(tests, mutant), `no test is named "${mutant.foundBy}"`).not.toEqual([]);
  }
});
