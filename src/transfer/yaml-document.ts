/**
 * Parses YAML or JSON, and finds the line of a value for error messages.
 *
 * Every scalar except null stays the text that was written. YAML's own types would turn the name
 * `007` into 7 and the label `1.10` into 1.1, so the caller converts the fields that are numbers.
 */
import {
  type Document,
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  parseAllDocuments,
  visit,
  type YAMLMap,
} from 'yaml';
import { normalizeYaml, pastingAdvice } from '../common/util/pasted-yaml.ts';
import { decodeText, notText } from '../common/util/text.ts';

export type Path = readonly (string | number)[];

export interface Parsed {
  readonly value: unknown;
  /** Formats a message as `file:line: path: message`. */
  readonly at: (path: Path, message: string) => string;
}

type Refuse = (offset: number, message: string) => never;

/**
 * The tags that do not change a value's meaning here. Any other tag requests a feature that is not
 * supported.
 */
const plainTags = /^(!|tag:yaml\.org,2002:(str|int|float|bool|null|timestamp|map|seq|merge))$/;

/**
 * Returns the documents that are not empty. `source` names the input in error messages. Throws if it is not
 * well-formed. `convert` replaces each value that is not marked as a string by quotes or a tag.
 */
export function parseText(
  bytes: Uint8Array,
  source: string,
  convert?: (text: string) => unknown,
): Parsed[] {
  const text = decodeText(bytes);
  if (text === null) throw new Error(`${source} ${notText}`);
  const lineCounter = new LineCounter();
  const documents = parseAllDocuments(normalizeYaml(text), {
    schema: 'failsafe',
    customTags: ['null'],
    merge: true,
    resolveKnownTags: false,
    // The library's own check for duplicate keys takes quadratic time.
    uniqueKeys: false,
    prettyErrors: false,
    lineCounter,
  });
  const located = (offset: number, message: string) =>
    `${source}:${lineCounter.linePos(offset).line}: ${message}`;
  const refuse: Refuse = (offset, message) => {
    throw new Error(located(offset, message));
  };
  return documents.flatMap((document) => {
    for (const { pos, message } of document.errors) refuse(pos[0], message + pastingAdvice(text));
    const anchored = checkStructure(document, refuse);
    if (convert) convertScalars(document, convert);
    const value: unknown = document.toJS({ maxAliasCount: -1 });
    const at: Parsed['at'] = (path, message) =>
      located(
        offsetOf(document.contents, path, anchored),
        path.length > 0 ? `${path.join('.')}: ${message}` : message,
      );
    return value === null ? [] : [{ value, at }];
  });
}

function convertScalars(document: Document, convert: (text: string) => unknown): void {
  visit(document, {
    Scalar(position, node) {
      const isString = node.tag ? !/:(int|float|bool)$/.test(node.tag) : node.type !== 'PLAIN';
      if (position !== 'key' && !isString && typeof node.value === 'string')
        node.value = convert(node.value);
    },
  });
}

const startOf = (node: unknown) => (isNode(node) ? (node.range?.[0] ?? 0) : 0);

type Anchored = (node: unknown) => unknown;

/**
 * Rejects constructs that would otherwise be dropped or misread. Returns a function that resolves
 * aliases.
 */
function checkStructure(document: Document, refuse: Refuse): Anchored {
  const anchors = new Map<string, Node>();
  const targets = new Map<unknown, Node>();
  const anchored: Anchored = (node) => targets.get(node) ?? node;
  const merging: YAMLMap[] = [];
  visit(document, {
    Node(_key, node, ancestors) {
      if (isAlias(node)) {
        const target = anchors.get(node.source);
        if (target === undefined || ancestors.includes(target))
          return refuse(
            startOf(node),
            `the anchor &${node.source} must be defined before it is used, in the same document`,
          );
        targets.set(node, target);
        return;
      }
      if (node.tag !== undefined && !plainTags.test(node.tag))
        refuse(
          startOf(node),
          `the tag ${node.tag.replace('tag:yaml.org,2002:', '!!')} is not supported; replace it with the value, or quote a value that starts with "!"`,
        );
      if (node.anchor) anchors.set(node.anchor, node);
      if (isMap(node) && checkKeys(node, refuse)) merging.push(node);
    },
  });
  for (const map of merging) checkMerges(map, anchored, refuse);
  return anchored;
}

/** Returns whether the mapping has a merge key. */
function checkKeys({ items }: YAMLMap, refuse: Refuse): boolean {
  const names = new Set<string>();
  for (const { key } of items) {
    if (!isScalar(key))
      return refuse(
        startOf(key),
        'a key must be a plain name; if this is a template, render it first',
      );
    const name = key.source ?? '';
    if (name !== '<<' && names.has(name))
      refuse(startOf(key), `${name} appears twice; remove one of them`);
    // `null` is a valid name.
    key.value ??= name;
    names.add(name);
  }
  return names.has('<<');
}

/** Parsers disagree about which of several `<<` keys wins, so they must not overlap. */
function checkMerges(map: YAMLMap, anchored: Anchored, refuse: Refuse): void {
  const namesIn = (node: unknown): string[] => {
    const target = anchored(node);
    if (!isMap(target)) return refuse(startOf(node), '<< can merge only mappings');
    return target.items.flatMap(({ key, value }) =>
      nameOf(key) === '<<' ? mergedBy(value, anchored).flatMap(namesIn) : [nameOf(key)],
    );
  };
  const own = new Set(map.items.map(({ key }) => nameOf(key)));
  const merged = new Set<string>();
  for (const { key, value } of map.items.filter((item) => nameOf(item.key) === '<<'))
    for (const name of new Set(mergedBy(value, anchored).flatMap(namesIn))) {
      if (merged.has(name) && !own.has(name))
        refuse(startOf(key), `two << keys set ${name}; use one, as in <<: [*first, *second]`);
      merged.add(name);
    }
}

const nameOf = (key: unknown) => (isScalar(key) ? (key.source ?? '') : '');

function mergedBy(value: unknown, anchored: Anchored): readonly unknown[] {
  const target = anchored(value);
  return isSeq(target) ? target.items : [value];
}

/** The position of the last part of `path` that the file spells out. */
function offsetOf(root: unknown, path: Path, anchored: Anchored): number {
  let [node, offset] = [root, startOf(root)];
  for (const step of path) {
    const child = childOf(anchored(node), step, anchored);
    if (child === null) break;
    [node, offset] = [child.value, startOf(child.key)];
  }
  return offset;
}

function childOf(
  node: unknown,
  step: string | number,
  anchored: Anchored,
): { readonly key: unknown; readonly value: unknown } | null {
  if (isSeq(node)) return { key: node.items[Number(step)], value: node.items[Number(step)] };
  if (!isMap(node)) return null;
  const named = (name: unknown) => node.items.filter(({ key }) => nameOf(key) === name);
  const merged = named('<<').flatMap(({ value }) => mergedBy(value, anchored));
  return (
    named(step)[0] ??
    merged.map((mapping) => childOf(anchored(mapping), step, anchored)).find(Boolean) ??
    null
  );
}
