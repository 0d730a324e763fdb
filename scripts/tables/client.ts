/** The client's reference: its methods with their examples, and every type that they mention. */
import type { MethodDeclaration, Node } from 'typescript/ast';
import {
  isClassDeclaration,
  isGetAccessorDeclaration,
  isInterfaceDeclaration,
  isMethodDeclaration,
  isMethodSignatureDeclaration,
  isPropertyDeclaration,
  isPropertySignatureDeclaration,
} from 'typescript/ast/is';
import { commentOf, type Declarations, readDeclarations } from './declarations.ts';
import { code, table } from './markdown.ts';

/** The objects that get a section: the variable in their headings, and a base class to merge into them. */
const objects: Readonly<Record<string, { readonly variable: string; readonly base?: string }>> = {
  Client: { variable: 'db', base: 'Keys' },
  Item: { variable: 'item' },
  Transaction: { variable: 'tx' },
  Lock: { variable: 'lock', base: 'FencedKeys' },
  ManualLock: { variable: 'held', base: 'FencedKeys' },
  Election: { variable: 'election' },
  Leases: { variable: 'db.leases' },
  Lease: { variable: 'lease' },
  Scheduled: { variable: 'db.scheduled' },
  Live: { variable: 'live' },
  Config: { variable: 'config' },
  CachedConfig: { variable: 'cached' },
  QuorateError: { variable: 'error' },
  Conflict: { variable: 'error' },
  ResultNotStored: { variable: 'error' },
  NonRetryableError: { variable: 'error' },
};

/** The page's introduction explains reads with a schema, and links to these types, once for all methods. */
const schemaRead = /^With `schema`, the values? (is|are) parsed and validated/;
const introduced = ['Key', 'Schema'];

/** These types only steer the compiler, or belong to Standard Schema. No program names them, so they get no section. */
const helpers = [
  ...[
    'Uninferred',
    'OnlyJson',
    'Checked',
    'ExactWhere',
    'Resolved',
    'Known',
    'KnownColumns',
    'ColumnsOf',
  ],
  ...['Name', 'NameOf', 'Shown', 'Skip', 'One', 'OneOrMore', 'Grouped', 'Requested', 'Extremes'],
  ...['OperandOf', 'ItemOf'],
];

type Signature = Node & Pick<MethodDeclaration, 'name' | 'typeParameters' | 'parameters' | 'type'>;

/** Throws if a method has no example, or a property no description. */
export function clientReference(): string {
  return new Reference(readDeclarations()).toString();
}

class Reference {
  private readonly declarations: Declarations;
  /** The types that have been linked to so far. Describing one can add more. */
  private readonly mentioned = new Set<string>();

  constructor(declarations: Declarations) {
    this.declarations = declarations;
  }

  toString(): string {
    const functions = ['connect', 'procedure', 'task', 'table'].map((name) =>
      this.method(`## ${name}`, [this.declarations.find(name) as Signature]),
    );
    const sections = Object.keys(objects).map((name) => this.object(name));
    const types = new Map<string, string>();
    for (const name of this.mentioned) if (!(name in objects)) types.set(name, this.type(name));
    const sorted = [...types.keys()].sort().map((name) => types.get(name));
    return paragraphs(...functions, ...sections, '## Types', ...sorted);
  }

  private object(name: string): string {
    const { variable, base } = objects[name] ?? {};
    const node = this.declarations.find(name);
    const members = [...(base ? membersOf(this.declarations.find(base)) : []), ...membersOf(node)];
    const methods = Map.groupBy(members.filter(isMethod), (method) => method.name.getText());
    return paragraphs(
      `## ${name}`,
      commentOf(node).text,
      this.properties('Property', members),
      ...[...methods].map(([method, all]) => this.method(`### ${variable}.${method}`, all)),
    );
  }

  private method(heading: string, declarations: readonly Signature[]): string {
    // The last declaration of an overloaded method in a class is its implementation.
    const isOverloaded = declarations.length > 1 && declarations.some(isMethodDeclaration);
    const overloads = (isOverloaded ? declarations.slice(0, -1) : declarations).map((node) => ({
      ...commentOf(node),
      signature: signatureOf(node),
    }));
    // TypeScript needs the special cases first, and readers need them last.
    const common = overloads.filter(({ example }) => example).toReversed();
    if (common.length === 0) throw new Error(`${heading} needs an @example in client/`);
    const special = overloads.filter(({ example, text }) => !example && !schemaRead.test(text));
    const reads = overloads.filter(({ example, text }) => !example && schemaRead.test(text));
    return paragraphs(
      heading,
      ...[...common, ...special].flatMap(({ text, signature, example }, index) => [
        text,
        fenced([signature, ...(index === 0 ? reads.map((read) => read.signature) : [])].join('\n')),
        example && `Example:\n\n${fenced(example)}`,
      ]),
      this.seeAlso(overloads.map(({ signature }) => signature).join()),
    );
  }

  private type(name: string): string {
    const node = this.declarations.find(name);
    const { text } = commentOf(node);
    if (isClassDeclaration(node)) throw new Error(`Add the class ${name} to the list of objects`);
    if (!isInterfaceDeclaration(node) || node.members.some(isMethod) || !hasComments(node)) {
      const source = simplified(node.getText()).replace(/^export /, '');
      const used = source.replace(/\/\*.*?\*\//gs, '').replace(name, '');
      return paragraphs(`### ${name}`, text, fenced(source), this.seeAlso(used));
    }
    const bases = node.heritageClauses?.[0]?.types.map((base) => this.linked(base.getText()));
    return paragraphs(
      `### ${name}`,
      text,
      bases && `It extends ${bases.join(' and ')}.`,
      this.properties('Field', membersOf(node)),
    );
  }

  private properties(heading: string, members: readonly Node[]): string {
    const rows = members.filter(isProperty).map((member) => {
      const { text } = commentOf(member);
      const name = member.name.getText() + (member.postfixToken ? '?' : '');
      if (!text || !member.type)
        throw new Error(`${name} in ${member.getSourceFile().fileName} needs a comment and a type`);
      const type = oneLine(member.type.getText());
      const shown = member.postfixToken ? type.replace(/ \| undefined(?=$| \| \()/, '') : type;
      return [code(name), this.linked(shown), text.replaceAll('\n\n', ' ')];
    });
    return rows.length > 0 ? table([heading, 'Type', 'Description'], rows) : '';
  }

  /** Formats a type as code, with links to the client's types in it. */
  private linked(type: string): string {
    const [first, ...others] = this.typesIn(type);
    if (!first) return code(type);
    const link = `[${code(type)}](#${first.toLowerCase()})`;
    return others.length > 0 ? `${link} (see ${others.map(linkTo).join(', ')})` : link;
  }

  private seeAlso(source: string): string {
    const names = this.typesIn(source).filter((name) => !introduced.includes(name));
    return names.length > 0 ? `Types: ${names.map(linkTo).join(', ')}` : '';
  }

  private typesIn(source: string): string[] {
    const names = [...new Set(source.match(/\b[A-Z]\w+/g))]
      .filter(this.declarations.isType)
      .filter((name) => !helpers.includes(name));
    for (const name of names) this.mentioned.add(name);
    return names;
  }
}

/** The members that users can call or read. */
function membersOf(node: Node): Node[] {
  if (!isClassDeclaration(node) && !isInterfaceDeclaration(node)) return [];
  return [...node.members].filter(
    (member) =>
      !/^(private|protected|static|override|\[)/.test(member.getText()) &&
      !/@internal|@deprecated/.test(commentOf(member).text),
  );
}

const hasComments = (node: Node) => membersOf(node).some((member) => commentOf(member).text);

const isMethod = (node: Node): node is Signature =>
  isMethodDeclaration(node) || isMethodSignatureDeclaration(node);

const isProperty = (node: Node): node is Signature & Pick<MethodDeclaration, 'postfixToken'> =>
  isPropertyDeclaration(node) ||
  isPropertySignatureDeclaration(node) ||
  isGetAccessorDeclaration(node);

function signatureOf({ name, typeParameters, parameters, type }: Signature): string {
  const generics = typeParameters
    ? `<${typeParameters.map((each) => each.getText()).join(', ')}>`
    : '';
  const list = parameters.map((each) => {
    const mark = each.questionToken || each.initializer ? '?' : '';
    return `${each.dotDotDotToken ? '...' : ''}${each.name.getText().replace(/^_/, '')}${mark}: ${oneLine(each.type?.getText() ?? '')}`;
  });
  const [start, end] = [`${name.getText()}${generics}(`, `): ${oneLine(type?.getText() ?? '')}`];
  const line = start + list.join(', ') + end;
  const lines = list.map((each) => `  ${each}${each.startsWith('...') ? '' : ','}`);
  return line.length <= 100 ? line : [start, ...lines, end].join('\n');
}

/** Leaves out a field's `readonly`, and the `| undefined` that an optional field implies. */
const simplified = (source: string) =>
  source
    .replace(/readonly (?=[\w'~]+\??:)/g, '')
    .replace(/(\?: [^;\n]*?) \| undefined(?=;| })/g, '$1');
const oneLine = (source: string) => simplified(source).replace(/\s+/g, ' ');
const linkTo = (name: string) => `[${code(name)}](#${name.toLowerCase()})`;
const fenced = (source: string) => `\`\`\`ts\n${source}\n\`\`\``;
const paragraphs = (...parts: (string | undefined)[]) => parts.filter(Boolean).join('\n\n');
