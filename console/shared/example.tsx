/** Code that the user can copy into a terminal. */
import type { ComponentChildren, JSX } from 'preact';
import { token } from '../core/service.ts';
import './example.css';

export function Example({ children }: { readonly children: ComponentChildren }): JSX.Element {
  return <pre class="example">{children}</pre>;
}

interface CurlProps {
  readonly url: string;
  /** Sent as JSON. */
  readonly body: object;
  /** The environment variable that holds the token. */
  readonly name?: string;
}

export function Curl({ url, body, name = 'TOKEN' }: CurlProps): JSX.Element {
  const authHeader = token.value && ` -H "authorization: Bearer $${name}"`;
  return <Example>{`curl ${url}${authHeader} -d '${JSON.stringify(body)}'`}</Example>;
}
