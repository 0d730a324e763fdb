/**
 * A mutant is a deliberate bug. It names a function in the source and a few tokens inside it, so it still
 * applies after the code is moved or reformatted.
 */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseAst } from 'vitest/node';

export const root = join(import.meta.dirname, '../../..');

export interface Mutant {
  /** The rule of docs/contribute/consensus-rules.md that this bug breaks, if any. */
  readonly rule?: number;
  /** A description of the incorrect behavior. */
  readonly bug: string;
  /** The function, method or object constant to change. Use `Class.method` if the name is ambiguous. */
  readonly within: string;
  /** Tokens that occur exactly once in that function. Whitespace between them is ignored. */
  readonly find: string;
  readonly replace: string;
  /** Part of the title of the test that must fail with this bug, under "rule N: ..." if it has a rule. */
  readonly foundBy: string;
}

export interface MutatedFile {
  readonly path: string;
  readonly source: string;
}

/** Returns the file that the mutant changes, with the bug applied. `sources` maps paths to code. */
export function mutate(sources: ReadonlyMap<string, string>, mutant: Mutant): MutatedFile {
  const { within, find, replace } = mutant;
  const tokens = find.match(/\w+|[^\w\s]/g)?.map(RegExp.escape) ?? [];
  const pattern = new RegExp(tokens.join('\\s*'), 'g');
  const name = within.split('.').at(-1) ?? within;
  const changes: MutatedFile[] = [];
  const candidates = [...sources].filter(([, source]) => source.includes(name));
  for (const [path, source] of candidates) {
    // Parsing takes much longer than this search.
    if (source.search(pattern) < 0) continue;
    for (const { start, end } of functionsNamed(path, source, within)) {
      for (const { 0: found, index } of source.slice(start, end).matchAll(pattern)) {
        const at = start + index;
        const changed = source.slice(0, at) + replace + source.slice(at + found.length);
        changes.push({ path, source: changed });
      }
    }
  }
  const [change] = changes;
  if (!change && candidates.every((file) => functionsNamed(...file, within).length === 0))
    throw new Error(`no function is named ${within}`);
  if (!change || changes.length > 1)
    throw new Error(`${within} has \`${find}\` ${changes.length} times instead of once`);
  return change;
}

/** Returns the paths of the files that have the mutant's test. */
export function testFilesOf(tests: ReadonlyMap<string, string>, mutant: Mutant): string[] {
  const prefix = new RegExp(`['"]${prefixOf(mutant)}`);
  return [...tests]
    .filter(([, source]) => source.includes(mutant.foundBy) && prefix.test(source))
    .map(([path]) => path);
}

export function prefixOf({ rule }: Mutant): string {
  return rule === undefined ? '' : `rule ${rule}: `;
}

export function readFiles(pattern: string): Map<string, string> {
  const paths = globSync(pattern, { cwd: root }).map((path) => join(root, path));
  return new Map(paths.map((path) => [path, readFileSync(path, 'utf8')]));
}

/** The fields of the parser's nodes that this file uses. */
interface AstNode {
  readonly type: string;
  readonly start: number;
  readonly end: number;
  readonly id?: { readonly name?: string } | null;
  readonly init?: { readonly type: string } | null;
  readonly key?: { readonly name?: string };
}

function functionsNamed(path: string, source: string, wanted: string): AstNode[] {
  const found: AstNode[] = [];
  const visit = (node: unknown, owner: string): void => {
    if (typeof node !== 'object' || node === null) return;
    const { type, id, key, init } = node as AstNode;
    const isFunction = type === 'FunctionDeclaration' || type === 'MethodDefinition';
    const isObject = init?.type === 'ObjectExpression' || init?.type === 'NewExpression';
    const name = (type === 'MethodDefinition' ? key : id)?.name;
    if ((isFunction || isObject) && (wanted === name || wanted === `${owner}.${name}`))
      found.push(node as AstNode);
    const inside = type === 'ClassDeclaration' ? (id?.name ?? '') : owner;
    for (const child of Object.values(node)) visit(child, inside);
  };
  visit(parseAst(source, { lang: 'ts' }, path), '');
  return found;
}
