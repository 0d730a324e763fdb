/** Read-only views of decoded values: YAML for Kubernetes objects, and a tree for other protobuf. */
import type { JSX } from 'preact';
import type { Field } from '../../../formats/protobuf.ts';
import { pluralize } from '../../../shared/text.ts';

/** Longer documents are not highlighted. */
const linesMax = 3_000;
const stringMax = 2_000;
const openDepth = 3;

export function Yaml({ text }: { readonly text: string }): JSX.Element {
  const lines = text.trimEnd().split('\n');
  if (lines.length > linesMax) return <pre class="value">{text}</pre>;
  // The indentation of the key whose block scalar is being read.
  let block = Number.POSITIVE_INFINITY;
  return (
    <pre class="value yaml">
      {lines.map((line, at) => {
        const isInBlock = line === '' || line.search(/\S|$/) > block;
        const [, start = '', name = ''] = /^([ -]*)([^\s"']\S*:(?= |$)|".*?":)?/.exec(line) ?? [];
        if (!isInBlock)
          block = /[:-] [|>][\d+-]*$/.test(line) ? start.length : Number.POSITIVE_INFINITY;
        const key = isInBlock ? '' : start + name;
        return (
          <span key={at} style={{ '--indent': `${start.length + 2}ch` }}>
            <span class="json-name">{key}</span>
            {`${line.slice(key.length)}\n`}
          </span>
        );
      })}
    </pre>
  );
}

interface TreeProps {
  readonly fields: readonly Field[];
  readonly depth?: number;
}

export function FieldTree({ fields, depth = 0 }: TreeProps): JSX.Element {
  return (
    <ul class={depth === 0 ? 'value field-tree' : undefined}>
      {fields.map(({ number, type, value }, at) => (
        <li key={at}>
          {type === 'message' ? (
            <details open={depth < openDepth}>
              <summary class="soft">
                {number}: {pluralize(value.length, 'field')}
              </summary>
              <FieldTree fields={value} depth={depth + 1} />
            </details>
          ) : (
            <>
              <span class="soft">{number}: </span>
              {type === 'string' ? JSON.stringify(value.slice(0, stringMax)) : value}
              {value.length > stringMax && '…'}
              {type === 'bytes' && <span class="soft"> bytes</span>}
            </>
          )}
        </li>
      ))}
    </ul>
  );
}
