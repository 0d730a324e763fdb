import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { ago } from './text.ts';

/** All ages advance together, or an older row could look newer than its neighbor. */
const seconds = signal(0);
setInterval(() => seconds.value++, 1_000);

/** Shows a text such as "3 s ago". */
export function Ago({ ms }: { readonly ms: number }): JSX.Element {
  void seconds.value;
  return <>{`${ago(ms)} ago`}</>;
}
