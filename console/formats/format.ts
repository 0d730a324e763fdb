/** Recognizes the format of a value. This needs no Kubernetes schemas, which load on demand. */
import { type Field, guessMessage, hasControlCharacters, wireFields } from './protobuf.ts';

export interface Value {
  /** The key. */
  readonly name: string;
  /** Null if the value is not valid UTF-8, or was not fetched. */
  readonly text: string | null;
  /** In a list, this may be only the start of the value. */
  readonly bytes: Uint8Array | null;
  /** The size of the full value in bytes. */
  readonly size: number;
}

export interface KubernetesFormat {
  readonly type: 'kubernetes';
  readonly apiVersion: string;
  readonly kind: string;
  readonly namespace: string;
  readonly name: string;
  /** A protobuf message, or the JSON text of a custom resource. */
  readonly body: Uint8Array | string;
}

export type Format =
  | KubernetesFormat
  | { readonly type: 'encrypted'; readonly provider: string }
  | { readonly type: 'protobuf'; readonly fields: readonly Field[] }
  | { readonly type: 'text'; readonly text: string }
  | { readonly type: 'bytes' };

const decoder = new TextDecoder();
const formats = new WeakMap<Value, Format>();

export function formatOf(value: Value): Format {
  const { bytes } = value;
  if (!bytes) return { type: 'bytes' };
  return formats.getOrInsertComputed(value, () => recognize(value, bytes));
}

function recognize({ text, size }: Value, bytes: Uint8Array): Format {
  const isPrefix = bytes.length < size;
  const start = decoder.decode(bytes.subarray(0, 64));
  const provider = /^k8s:enc:(\w+):/.exec(start)?.[1];
  if (provider) return { type: 'encrypted', provider };
  if (start.startsWith('k8s\0')) return openEnvelope(bytes, isPrefix) ?? { type: 'bytes' };
  // A small message can be valid UTF-8, but its tags and lengths are control characters.
  const mayBeMessage = !isPrefix && (text === null || hasControlCharacters(text));
  const fields = mayBeMessage ? guessMessage(bytes) : null;
  if (fields) return { type: 'protobuf', fields };
  if (text === null) return { type: 'bytes' };
  return (isPrefix ? null : openJson(text)) ?? { type: 'text', text };
}

/** Whether the start of a value may belong to a Kubernetes object in JSON or YAML. */
export const mayBeObject = (text: string): boolean => /apiVersion"?\s*:|^\{"kind":/.test(text);

/** The envelope is a `runtime.Unknown`: field 1 has the type, and field 2 has the object. */
function openEnvelope(bytes: Uint8Array, isPrefix: boolean): KubernetesFormat | null {
  const envelope = bytes.subarray(4);
  const [type, body] = [1, 2].map((number) => fieldOf(envelope, number, isPrefix));
  const [apiVersion, kind] = [1, 2].map((number) => decoder.decode(fieldOf(type, number, false)));
  if (!apiVersion || !kind || !body) return null;
  const metadata = fieldOf(body, 1, true);
  const [name = '', namespace = ''] = [1, 3].map((at) =>
    decoder.decode(fieldOf(metadata, at, true)),
  );
  if (hasControlCharacters(apiVersion + kind + namespace + name)) return null;
  return { type: 'kubernetes', apiVersion, kind, namespace, name, body };
}

/** The kind of the object in an envelope, even if the rest of the value is malformed. */
export function kindInEnvelope(bytes: Uint8Array): string {
  if (decoder.decode(bytes.subarray(0, 4)) !== 'k8s\0') return '';
  return decoder.decode(fieldOf(fieldOf(bytes.subarray(4), 1, true), 2, true));
}

/** Kubernetes writes fields in ascending order, so the search stops early. */
function fieldOf(message: Uint8Array | undefined, number: number, isPrefix: boolean) {
  try {
    let last = 0;
    for (const field of wireFields(message ?? new Uint8Array(), isPrefix)) {
      if (field.number === number && field.type === 'bytes') return field.value;
      if (field.number <= last) break;
      last = field.number;
    }
  } catch {
    // A malformed message has no fields.
  }
  return undefined;
}

function openJson(text: string): KubernetesFormat | null {
  if (!mayBeObject(text)) return null;
  try {
    const { apiVersion, kind, metadata } = JSON.parse(text);
    const { name, namespace = '' } = metadata;
    if ([apiVersion, kind, name, namespace].some((field) => typeof field !== 'string')) return null;
    return { type: 'kubernetes', apiVersion, kind, namespace, name, body: text };
  } catch {
    return null;
  }
}
