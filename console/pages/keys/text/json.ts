/**
 * Formats, compacts, compares and merges JSON without parsing its numbers, so that integers above
 * 53 bits stay exact. Only objects and arrays count as JSON here.
 */
export interface Token {
  readonly kind: 'name' | 'text' | 'word' | 'mark' | 'space';
  readonly text: string;
}

interface Container {
  readonly open: '{' | '[';
  readonly items: readonly { readonly name: string | null; readonly node: Node }[];
}
/** A string is a scalar in its original source text. */
type Node = string | Container;

const tokenPattern = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;

/** Longer JSON is displayed and edited as plain text. */
const parsedMax = 100_000;
/** Deeper JSON is treated as plain text too, because it could overflow the stack. */
const depthMax = 200;

/** Unlike `isJson`, this accepts text of any size and depth. */
export function isValid(text: string): boolean {
  try {
    JSON.parse(text);
    return /^\s*[[{]/.test(text);
  } catch {
    return false;
  }
}

function parse(text: string): Container | null {
  if (text.length > parsedMax || !isValid(text)) return null;
  const parts = text.match(tokenPattern) ?? [];
  let depth = 0;
  for (const token of parts) {
    if (token === '{' || token === '[') depth++;
    else if (token === '}' || token === ']') depth--;
    if (depth > depthMax) return null;
  }
  let at = 0;
  const next = (): string => parts[at++] ?? '';
  const node = (): Node => {
    const open = next();
    if (open !== '{' && open !== '[') return open;
    const items: { name: string | null; node: Node }[] = [];
    while (at < parts.length && !/^[}\]]$/.test(parts[at] ?? '')) {
      if (parts[at] === ',') at++;
      const name = open === '{' ? next() : null;
      if (name !== null) at++;
      items.push({ name, node: node() });
    }
    at++;
    return { open, items };
  };
  const root = node();
  return typeof root === 'string' ? null : root;
}

export const isJson = (text: string): boolean => parse(text) !== null;

/**
 * Pretty-prints JSON, and keeps on one line whatever fits in `width`. A width of 0 puts each value
 * on its own line, which a diff needs. Returns other text unchanged.
 */
export function pretty(text: string, width = 64): string {
  const root = parse(text);
  return root ? formatMultiline(root, width, '', true) : text;
}

/** Removes all whitespace between tokens. */
export const compact = (text: string): string =>
  isValid(text) ? (text.match(tokenPattern) ?? []).join('') : text;

function formatMultiline(node: Node, width: number, indent: string, isRoot = false): string {
  if (typeof node === 'string' || node.items.length === 0) return formatInline(node);
  const line = formatInline(node);
  if (!isRoot && indent.length + line.length < width) return line;
  const inner = `${indent}  `;
  const lines = node.items.map(
    ({ name, node }) => inner + named(name, formatMultiline(node, width, inner)),
  );
  return `${node.open}\n${lines.join(',\n')}\n${indent}${node.open === '{' ? '}' : ']'}`;
}

function formatInline(node: Node): string {
  if (typeof node === 'string') return node;
  const items = node.items.map(({ name, node }) => named(name, formatInline(node))).join(', ');
  if (node.open === '[') return `[${items}]`;
  return items ? `{ ${items} }` : '{}';
}

const named = (name: string | null, value: string): string =>
  name === null ? value : `${name}: ${value}`;

/**
 * Splits the text into tokens for syntax highlighting. The tokens concatenate to the original text.
 */
export function tokens(text: string): Token[] {
  const found: Token[] = [];
  let end = 0;
  for (const { 0: token, index } of text.matchAll(tokenPattern)) {
    if (index > end) found.push({ kind: 'space', text: text.slice(end, index) });
    end = index + token.length;
    found.push({ kind: kindOf(token, text.slice(end, end + 8)), text: token });
  }
  if (end < text.length) found.push({ kind: 'space', text: text.slice(end) });
  return found;
}

function kindOf(token: string, after: string): Token['kind'] {
  if (token.startsWith('"')) return /^\s*:/.test(after) ? 'name' : 'text';
  return /^[{}[\],:]$/.test(token) ? 'mark' : 'word';
}

export interface Difference {
  /** The path of the field, or empty for the whole value. */
  readonly path: string;
  /** Null if the field does not exist. */
  readonly from: string | null;
  readonly to: string | null;
  /** The removed and added items, if both sides are arrays of scalars. */
  readonly items: { readonly gone: readonly string[]; readonly added: readonly string[] } | null;
}

/** Returns the fields of a value for a one-line summary, or null if it is not JSON. */
export function fields(text: string): { readonly path: string; readonly value: string }[] | null {
  const root = parse(text);
  if (!root) return null;
  return [...leaves(root)].map(([path, node]) => ({ path, value: unquoted(formatInline(node)) }));
}

export const unquoted = (text: string): string => text.replace(/^"(.*)"$/s, '$1');

/** Returns the fields that differ between two values, or null if either is not JSON. */
export function differences(before: string, after: string): Difference[] | null {
  const [old, now] = [parse(before), parse(after)];
  if (!old || !now) return null;
  const [from, to] = [leaves(old), leaves(now)];
  return [...new Set([...from.keys(), ...to.keys()])].flatMap((path) => {
    const [a, b] = [from.get(path), to.get(path)];
    const [textA, textB] = [
      a === undefined ? null : formatInline(a),
      b === undefined ? null : formatInline(b),
    ];
    return textA === textB ? [] : [{ path, from: textA, to: textB, items: itemsOf(a, b) }];
  });
}

function itemsOf(a: Node | undefined, b: Node | undefined): Difference['items'] {
  if (typeof a !== 'object' || typeof b !== 'object') return null;
  const [old, now] = [a, b].map(({ items }) => items.map(({ node }) => formatInline(node)));
  if (!old || !now) return null;
  return {
    gone: old.filter((item) => !now.includes(item)),
    added: now.filter((item) => !old.includes(item)),
  };
}

/** Collects scalars and arrays of scalars by path. */
function leaves(node: Node, path = '', found = new Map<string, Node>()): Map<string, Node> {
  const isLeaf =
    typeof node === 'string' ||
    node.items.length === 0 ||
    (node.open === '[' && node.items.every((item) => typeof item.node === 'string'));
  if (isLeaf) return found.set(path, node);
  for (const [index, item] of node.items.entries()) {
    const name = item.name === null ? String(index) : unquoted(item.name);
    leaves(item.node, path ? `${path}.${name}` : name, found);
  }
  return found;
}

/**
 * Merges two edits of one value. Returns null if they change the same field, or if any version is
 * not JSON.
 */
export function merge(base: string, mine: string, theirs: string): string | null {
  const [old, mineNode, theirNode] = [parse(base), parse(mine), parse(theirs)];
  if (!old || !mineNode || !theirNode) return null;
  const merged = mergeNodes(old, mineNode, theirNode);
  return merged === undefined || merged === 'conflict' ? null : formatInline(merged.node);
}

/** Undefined if the field was removed. */
type Merged = { readonly node: Node } | undefined | 'conflict';

function mergeNodes(old?: Node, mineNode?: Node, theirNode?: Node): Merged {
  const [textOld, textMine, textTheirs] = [old, mineNode, theirNode].map((node) =>
    node === undefined ? null : formatInline(node),
  );
  const wrapped = (node?: Node): Merged => (node === undefined ? undefined : { node });
  if (textMine === textOld) return wrapped(theirNode);
  if (textTheirs === textOld || textMine === textTheirs) return wrapped(mineNode);
  if (!isObject(old) || !isObject(mineNode) || !isObject(theirNode)) return 'conflict';
  const [was, mine, theirs] = [old, mineNode, theirNode].map(
    ({ items }) => new Map(items.map(({ name, node }) => [name, node])),
  );
  // Merging by name would drop a field that occurs twice.
  if (mine?.size !== mineNode.items.length || theirs?.size !== theirNode.items.length)
    return 'conflict';
  const items: { name: string | null; node: Node }[] = [];
  for (const name of new Set([...(theirs?.keys() ?? []), ...(mine?.keys() ?? [])])) {
    const field = mergeNodes(was?.get(name), mine?.get(name), theirs?.get(name));
    if (field === 'conflict') return field;
    if (field) items.push({ name, node: field.node });
  }
  return { node: { open: '{', items } };
}

const isObject = (node: Node | undefined): node is Container =>
  typeof node === 'object' && node.open === '{';
