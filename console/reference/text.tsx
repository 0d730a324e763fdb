/** Renders an OpenAPI description, in which code is enclosed in backticks. */
import type { JSX } from 'preact';

export function Text({ children }: { readonly children: string }): JSX.Element {
  return (
    <>
      {children.split('`').map((part, at) => (at % 2 === 1 ? <code key={at}>{part}</code> : part))}
    </>
  );
}

export function Method({ children }: { readonly children: string }): JSX.Element {
  return <b class={`ref-method is-${children.toLowerCase()}`}>{children}</b>;
}
