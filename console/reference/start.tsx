/** The API's start page, with the information that applies to every operation. */
import type { JSX } from 'preact';
import { root } from '../core/service.ts';
import { Example } from '../shared/example.tsx';
import type { Description } from './document.ts';
import { Problems } from './problems.tsx';
import { Text } from './text.tsx';

export function Start({ description }: { readonly description: Description }): JSX.Element {
  const { about, problems } = description;
  return (
    <main class="page ref-start">
      <h1>Quorate API</h1>
      <p class="lead">
        <Text>{about}</Text>
      </p>
      <Example>{`curl -X PUT ${root}/v1/kv/greeting -d hello\ncurl ${root}/v1/kv/greeting`}</Example>
      <h2>Authentication</h2>
      <p>
        If the deployment requires a token, send it as <code>authorization: Bearer …</code>.
        Requests from this page use the token that you signed in with, here or in the console.
      </p>
      <h2>Machine-readable formats</h2>
      <p>
        <a href="../openapi.json">openapi.json</a> describes this API in OpenAPI 3.1, and{' '}
        <a href="../llms.txt">llms.txt</a> summarizes it for AI assistants.
      </p>
      <h2>Errors</h2>
      <Problems codes={Object.keys(problems.codes)} problems={problems} />
    </main>
  );
}
