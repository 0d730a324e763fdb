/**
 * The conditions of a write. Programs also pass them as `openStore` spells them. An unknown option
 * only logs a warning, but a write must never run without its condition.
 */
import { invalid } from './errors.ts';
import { tagOf } from './item.ts';

const storeNames = ['if_match', 'if_none_match', 'kv_fence', 'idempotency_key'] as const;
type StoreName = (typeof storeNames)[number];

export type Conditions = { readonly [Name in StoreName]?: unknown } & {
  readonly ifRevision?: number | undefined;
  readonly once?: boolean | string | undefined;
};

/** What a write can apply if it has no single key whose revision it could compare. */
export const keyless = ['kv_fence', 'idempotency_key'] as const;

/**
 * Throws for a condition in `openStore`'s spelling that is not `applicable`. Returns the other options,
 * to be checked as usual.
 */
export function withoutConditions<Options extends object>(
  method: string,
  options: Options,
  applicable: readonly StoreName[] = storeNames,
): Options {
  const given = storeNames.filter((name) => isSet(name, options));
  if (given.length === 0) return options;
  const rest: Partial<Record<StoreName, unknown>> = { ...options };
  for (const name of given) {
    if (!applicable.includes(name))
      throw invalid(`${method}() cannot apply the condition "${name}" in this call; remove it`);
    delete rest[name];
  }
  return rest as Options;
}

/** Returns `If-Match` and `If-None-Match`, as far as they are needed. */
export function revisionHeaders(options: Conditions): Record<string, string> {
  const { ifRevision } = options;
  const match = tagIn(options, 'if_match');
  const noneMatch = tagIn(options, 'if_none_match');
  if (ifRevision === undefined)
    return {
      ...(match && { 'if-match': match }),
      ...(noneMatch && { 'if-none-match': noneMatch }),
    };
  // `ifRevision` names one state of the key, so another condition is either implied or impossible.
  const own = `"${ifRevision}"`;
  const exists = ifRevision !== 0;
  const covers = (tags: string) => (tags === '*' ? exists : tags.includes(own));
  if (match && !covers(match)) throw conflict('if_match', 'ifRevision');
  if (noneMatch && exists && covers(noneMatch)) throw conflict('if_none_match', 'ifRevision');
  return exists ? { 'if-match': own } : { 'if-none-match': '*' };
}

/** Adds `kv_fence` to the headers of a lock, or of a client, which has none. */
export function fenceHeaders(options: Conditions, own: Readonly<Record<string, string>>) {
  const fence = textIn(options, 'kv_fence');
  if (fence === undefined) return own;
  // The service percent-decodes the lock's name, and a header holds only ASCII.
  const encoded = fence.replace(/[^ -~]+/g, encodeURIComponent);
  const held = own['kv-fence'];
  if (held === undefined) return { ...own, 'kv-fence': encoded };
  if (encoded === held || fence === decodeURIComponent(held)) return own;
  throw conflict('kv_fence', "the lock's own fence");
}

/** Returns `once`, or the idempotency key that takes its place. */
export function onceOf(options: Conditions): Conditions['once'] {
  const { once } = options;
  const key = textIn(options, 'idempotency_key')?.replace(/^"(.+)"$/, '$1');
  if (key === undefined) return once;
  if (once && once !== true && once !== key) throw conflict('idempotency_key', 'once');
  return key;
}

/** As with `once`, `false` and an empty idempotency key request no condition. */
function isSet(name: StoreName, options: Conditions | null): boolean {
  const value = options?.[name] ?? false;
  return value !== false && !(name === 'idempotency_key' && value === '');
}

function tagIn(options: Conditions, name: StoreName): string | undefined {
  return textIn(options, name)?.replace(/^\d+$/, '"$&"');
}

function textIn(options: Conditions, name: StoreName): string | undefined {
  const value = options[name];
  if (!isSet(name, options)) return undefined;
  const text = tagOf(value) === 'Boolean' ? '' : String(value).trim();
  if (text === '' || text.startsWith('[object'))
    throw invalid(`the condition "${name}" must be a number or a string that is not empty`);
  return text;
}

const conflict = (name: StoreName, own: string) =>
  invalid(`the condition "${name}" conflicts with ${own}; remove one of them`);
