/** A value decoded for display: its format, its content, and how much of it is secret. */
import { signal } from '@preact/signals';
import { createContext } from 'preact';
import { type Format, formatOf, type Value } from '../../../formats/format.ts';
import type * as Kubernetes from '../../../formats/kubernetes.ts';
import { isSecretText, isWhollySecret, maskText } from '../../../formats/secrets.ts';

export type DecodedValue = { readonly secret: 'nothing' | 'fields' | 'all' } & (
  | Exclude<Format, { type: 'kubernetes' | 'text' }>
  | { readonly type: 'text'; readonly text: string; readonly masked: string }
  | {
      readonly type: 'kubernetes';
      readonly object: Kubernetes.KubernetesObject;
      readonly tools: typeof Kubernetes;
    }
  /** The Kubernetes schemas are still loading. */
  | { readonly type: 'loading' }
);

/** Whether the user has revealed the secrets in this part of the page. */
export const Revealed = createContext(false);

const kubernetes = signal<typeof Kubernetes | 'failed' | null>(null);
const cache = new WeakMap<Value, DecodedValue>();

/** A component that calls this renders again when the schemas have loaded. */
export function decodeValue(value: Value): DecodedValue {
  const decoded = cache.get(value) ?? decode(value, formatOf(value));
  if (decoded.type !== 'loading') cache.set(value, decoded);
  return decoded;
}

function decode(value: Value, format: Format): DecodedValue {
  const secret = isWhollySecret(value) ? 'all' : null;
  if (format.type === 'text') return decodePlain(value, secret);
  if (format.type !== 'kubernetes') return { ...format, secret: secret ?? 'nothing' };
  const tools = kubernetes.value;
  if (tools === null) {
    import('../../../formats/kubernetes.ts').then(
      (loaded) => (kubernetes.value = loaded),
      () => (kubernetes.value = 'failed'),
    );
    return { type: 'loading', secret: secret ?? 'nothing' };
  }
  const object = tools === 'failed' ? null : tools.objectOf(format);
  if (tools === 'failed' || !object) {
    const text = typeof format.body === 'string' ? format.body : null;
    const isSecret = format.kind === 'Secret' || isSecretText(value.text ?? '');
    return decodePlain({ ...value, text }, isSecret ? 'all' : secret);
  }
  const found = object.masked === object.revealed ? 'nothing' : 'fields';
  return { type: 'kubernetes', object, tools, secret: secret ?? found };
}

function decodePlain({ text }: Value, secret: 'all' | null): DecodedValue {
  if (text === null) return { type: 'bytes', secret: secret ?? 'nothing' };
  const masked = maskText(text);
  return { type: 'text', text, masked, secret: secret ?? (masked === text ? 'nothing' : 'fields') };
}

/** Protobuf can be valid UTF-8 by chance, but editing it as text would corrupt it. */
export function editableText(value: Value): string | null {
  const format = formatOf(value);
  if (format.type === 'text') return format.text;
  return format.type === 'kubernetes' && typeof format.body === 'string' ? format.body : null;
}
