/** One key in Quorate's JSON, Workers KV's bulk JSON or Consul's export. Each may use the others' fields. */

import { sizeOf, withAllDigits } from '../../client/keys/item.ts';
import { dateMs } from '../common/runtime/clock.ts';
import { parsePointInTime } from '../common/util/parse-time.ts';
import {
  type Data,
  type Entry,
  EntryError,
  type ExportedEntry,
  encodeUtf8,
  textOf,
  type Warn,
} from './entry.ts';
import type { JsonNode } from './json-node.ts';

export const etcdAdvice = 'to copy the keys of etcd, use `quorate migrate`';

export type Fields = Record<string, unknown>;

const expiryFields = ['expires_at', 'expiration', 'expiration_ttl'];
const keptFields = [
  'key',
  'key_encoding',
  'value',
  'encoding',
  'base64',
  ...expiryFields,
  'metadata',
];
/** `quorate list --json` and `/v1/kv` add these. */
const listedFields = ['mod_revision', 'create_revision', 'version', 'lease', 'size'];

const workersKv = { keyBytesMax: 512, ttlMinMs: 60_000 };

/** A field that is null counts as absent, as Go and Python write it. */
export function fieldsOf(item: JsonNode): Fields {
  if (item.type !== 'object') throw new EntryError('expected an object with "key" and "value"');
  const fields: Fields = {};
  for (const [name, node] of item.children()) {
    if (name === 'name')
      throw new EntryError('expected "key", not "name"; `wrangler kv key list` prints no values');
    if (name === 'LockIndex')
      throw new EntryError("this is a response of Consul's API; use `consul kv export` instead");
    if (name === 'namespace' || name === 'partition')
      throw new EntryError(
        `Consul's "${name}" cannot be kept; remove that field, and import each ${name} into its own tenant or prefix`,
      );
    if (!keptFields.includes(name) && !listedFields.includes(name) && name !== 'flags')
      throw new EntryError(
        `the field ${JSON.stringify(name)} cannot be kept; expected ${keptFields.join(', ')}`,
      );
    if (name in fields) throw new EntryError(`"${name}" appears twice; remove one of them`);
    fields[name] = node.value() ?? undefined;
    if (name === 'metadata' && withAllDigits(node.text()) !== node.text())
      throw new EntryError('"metadata" has a number that JavaScript would round; put it in quotes');
  }
  return fields;
}

export function parseItem(fields: Fields, warn: Warn): Entry {
  if (fields.flags !== undefined && fields.flags !== 0)
    throw new EntryError(
      `Consul's "flags" cannot be kept; set it to 0 but don't remove it, because it shows that the value is base64`,
    );
  // `consul kv export` gives each key `flags`, and writes each value in base64.
  const encoding = fields.encoding ?? ((fields.base64 ?? fields.flags === 0) ? 'base64' : 'utf8');
  if (fields.base64 !== undefined && fields.base64 !== (encoding === 'base64'))
    throw new EntryError('"base64" must be true or false, and must agree with "encoding"');
  const key = decodeField('key', fields.key, fields.key_encoding);
  const value = decodeField('value', fields.value, encoding);
  if ((fields.size ?? value.length) !== value.length)
    throw new EntryError('the value is truncated; list the keys without value_bytes');
  if (fields.lease && !fields.expires_at)
    throw new EntryError('a lease cannot be kept; create the file with `quorate export`');
  if (fields.mod_revision || fields.create_revision || fields.version)
    warn('imported keys get new revisions and versions; only a snapshot keeps them');
  // Quorate's own lists have revisions too, but they name their encoding.
  if (fields.mod_revision && fields.encoding === undefined && fields.base64 === undefined)
    throw new EntryError(
      `this looks like an item from etcdctl, which is in base64; ${etcdAdvice}, or set "encoding" and "key_encoding"`,
    );
  return { key, value, metadata: fields.metadata, ...parseExpiry(fields) };
}

export function decodeField(name: string, text: unknown, encoding: unknown = 'utf8'): Uint8Array {
  if (typeof text !== 'string')
    throw new EntryError(`"${name}" ${text === undefined ? 'is missing' : 'must be a string'}`);
  if (encoding === 'utf8') return encodeUtf8(text);
  if (encoding !== 'base64')
    throw new EntryError(`"${name}" has an unknown encoding; use "utf8" or "base64"`);
  try {
    // A file may use either alphabet.
    return Uint8Array.fromBase64(text.replaceAll('-', '+').replaceAll('_', '/'));
  } catch {
    throw new EntryError(`"${name}" is not valid base64`);
  }
}

function parseExpiry(fields: Fields): Pick<Entry, 'expiresAtMs' | 'ttlMs'> {
  const [name, other] = expiryFields.filter((field) => fields[field] !== undefined);
  if (name === undefined) return {};
  if (other) throw new EntryError(`"${name}" and "${other}" cannot both be kept; remove one`);
  const given = fields[name];
  if (name === 'expires_at') {
    // With NaN as the current time, ages such as "2h" are rejected.
    const point = typeof given === 'string' ? parsePointInTime(given, Number.NaN) : null;
    if (point && 'timeMs' in point) return { expiresAtMs: point.timeMs };
    throw new EntryError('"expires_at" must be a timestamp, like "2030-01-31T12:00:00Z"');
  }
  const seconds = typeof given === 'string' && /^\d+$/.test(given) ? Number(given) : given;
  if (typeof seconds !== 'number' || seconds <= 0)
    throw new EntryError(`"${name}" must be a positive number of seconds`);
  if (name === 'expiration_ttl') return { ttlMs: seconds * 1_000 };
  // A date before 2001 was meant as a lifetime, and the key would be skipped as expired.
  if (seconds < 1e9)
    throw new EntryError('"expiration" counts from 1970; for a lifetime, use "expiration_ttl"');
  return { expiresAtMs: seconds * 1_000 };
}

/** Returns the data as text, or else in base64 and with the name of that encoding. */
export function encodeField(data: Data): [text: string, encoding?: 'base64'] {
  const text = textOf(data);
  return text === null ? [(data as Uint8Array).toBase64(), 'base64'] : [text];
}

export function quorateItem(entry: ExportedEntry): Fields {
  const { expiresAtMs, metadata } = entry;
  const [key, key_encoding] = encodeField(entry.key);
  const [value, encoding] = encodeField(entry.value);
  const expires_at = expiresAtMs && new Date(expiresAtMs);
  return { key, key_encoding, value, encoding, expires_at, metadata };
}

export function workersKvItem(entry: ExportedEntry, warn: Warn): Fields {
  const { key, expiresAtMs, metadata } = entry;
  const name = textOf(key);
  if (name === null || /^\.{0,2}$/.test(name) || sizeOf(key) > workersKv.keyBytesMax)
    throw new EntryError(
      `a key in Workers KV must have 1 to ${workersKv.keyBytesMax} bytes of UTF-8, and cannot be "." or ".."`,
    );
  if (expiresAtMs && expiresAtMs < dateMs() + workersKv.ttlMinMs)
    warn(
      'some keys expire within a minute, and Workers KV rejects such keys; remove them, or `wrangler kv bulk put` fails',
    );
  if (metadata !== undefined && typeof metadata !== 'object')
    warn('some metadata is not an object, and `wrangler kv bulk put` rejects such keys');
  const [value, encoding] = encodeField(entry.value);
  return {
    key: name,
    value,
    base64: encoding && true,
    expiration: expiresAtMs && Math.round(expiresAtMs / 1_000),
    metadata,
  };
}
