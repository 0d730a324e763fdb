/** Reads the client's declarations and their doc comments with TypeScript's parser. */
import { globSync } from 'node:fs';
import { join } from 'node:path';
import type { Node } from 'typescript/ast';
import {
  isClassDeclaration,
  isFunctionDeclaration,
  isInterfaceDeclaration,
  isTypeAliasDeclaration,
} from 'typescript/ast/is';
import { API } from 'typescript/sync';

const root = join(import.meta.dirname, '..', '..');

export interface Declarations {
  /** Prefers an exported declaration, and throws if the name is missing or ambiguous. */
  readonly find: (name: string) => Node;
  readonly isType: (name: string) => boolean;
}

export function readDeclarations(): Declarations {
  const config = join(root, 'scripts', 'types-client.json');
  const byName = new Map<string, Node[]>();
  const api = new API({ cwd: root });
  try {
    const project = api.createSnapshot({ openProjects: [config] }).getConfiguredProject(config);
    for (const path of globSync('client/{,!(adapters|entries)/}*.ts', {
      cwd: root,
    }))
      for (const node of project?.program.getSourceFile(join(root, path))?.statements ?? []) {
        const name = nameOf(node);
        if (name) byName.set(name, [...(byName.get(name) ?? []), node]);
      }
  } finally {
    api.close();
  }
  return {
    isType: (name) => byName.has(name),
    find(name) {
      const all = byName.get(name) ?? [];
      const exported = all.filter((node) => node.getText().startsWith('export '));
      const [node, ...others] = exported.length > 0 ? exported : all;
      if (!node || others.length > 0)
        throw new Error(`client/ must have exactly one declaration called ${name}`);
      return node;
    },
  };
}

function nameOf(node: Node): string | undefined {
  const isNamed =
    isClassDeclaration(node) ||
    isInterfaceDeclaration(node) ||
    isTypeAliasDeclaration(node) ||
    isFunctionDeclaration(node);
  return isNamed ? node.name?.text : undefined;
}

export interface Comment {
  /** The description, on one line. */
  readonly text: string;
  readonly example: string | undefined;
}

export function commentOf(node: Node): Comment {
  const source = node.jsDoc?.at(-1)?.getText() ?? '';
  const body = source.replace(/^\/\*\*|\*\/$/g, '').replace(/^ *\* ?/gm, '');
  const [text = '', example] = body.split(/^@example\n/m);
  const paragraphs = text
    .trim()
    .split(/\n\n+/)
    .map((each) => each.replace(/\s+/g, ' '));
  return { text: paragraphs.join('\n\n'), example: example?.trim() };
}
