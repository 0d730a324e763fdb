/** The page of one API operation: its parameters, responses and errors. */
import type { JSX } from 'preact';
import { draftMap } from '../core/draft-map.ts';
import './call.css';
import type { Call, Description, Parameter } from './document.ts';
import { FieldName, Fields } from './fields.tsx';
import { Problems } from './problems.tsx';
import { type Draft, draftOf, parameterKey, requestOf, responseMediaTypes } from './request.ts';
import { shapesOf } from './schema.ts';
import { Method, Text } from './text.tsx';
import { TryRequest } from './try-request.tsx';

interface CallProps {
  readonly call: Call;
  readonly tenant: string;
  readonly problems: Description['problems'];
}

const drafts = draftMap<Draft>();

export function CallPage({ call, tenant, problems }: CallProps): JSX.Element {
  const draft = drafts.get(call.operationId) ?? draftOf(call);
  const change = (next: Partial<Draft>) => drafts.set(call.operationId, { ...draft, ...next });
  const { usual = [], more = [] } = Object.groupBy(parametersOf(call), (option) =>
    option.in === 'path' || option.example !== undefined ? 'usual' : 'more',
  );
  const responses = Object.entries(call.responses).filter(([status]) => status !== 'default');
  return (
    <main class="page ref-call">
      <header>
        <h1>{call.summary}</h1>
        <p class="ref-address">
          <Method>{call.method}</Method> <code>{call.path}</code>
        </p>
        {call.description && (
          <p class="lead">
            <Text>{call.description}</Text>
          </p>
        )}
      </header>
      <TryRequest call={call} tenant={tenant} request={requestOf(call, draft, tenant)} />
      <div class="ref-takes">
        <Parameters name="Parameters" all={usual} draft={draft} change={change} />
        <Body call={call} draft={draft} change={change} />
        <Parameters name="Options" all={more} draft={draft} change={change} />
      </div>
      <div class="ref-answers">
        {responses.map(([status, { description, content = {} }]) => (
          <section key={status}>
            <h2>
              Response {status} <span class="ref-about">{description}</span>
            </h2>
            {Object.entries(content).map(([type, { schema }]) => (
              <div key={type}>
                <p class="ref-type">{type}</p>
                {schema && <Fields name={`Response ${status} ${type}`} schema={schema} />}
              </div>
            ))}
          </section>
        ))}
        <section>
          <h2>Errors</h2>
          <Problems codes={call['x-problems']} problems={problems} />
          <details>
            <summary>Errors that any request can return</summary>
            <Problems codes={problems.everywhere} problems={problems} />
          </details>
        </section>
      </div>
    </main>
  );
}

/** Sorts the parameters that change a request's meaning before its timeout and headers. */
function parametersOf(call: Call): Parameter[] {
  const mediaTypes = responseMediaTypes(call);
  const accept: Parameter = {
    name: 'accept',
    in: 'header',
    required: false,
    description: 'The media type of the response',
    schema: { enum: mediaTypes },
  };
  const rankOf = ({ in: location, name }: Parameter) =>
    location === 'header' ? 2 : name === 'timeout' ? 1 : 0;
  const others = call.parameters.filter(({ name }) => name !== accept.name);
  return [...others, ...(mediaTypes.length > 1 ? [accept] : [])].sort(
    (a, b) => rankOf(a) - rankOf(b),
  );
}

interface DraftProps {
  readonly draft: Draft;
  readonly change: (next: Partial<Draft>) => void;
}

const locationLabels: Readonly<Record<string, string>> = { path: 'path', header: 'header' };

function Parameters(
  props: DraftProps & { readonly name: string; readonly all: readonly Parameter[] },
): JSX.Element | null {
  const { name: title, all, draft, change } = props;
  if (all.length === 0) return null;
  return (
    <section>
      <h2>{title}</h2>
      <table class="ref-table has-inputs" aria-label={title}>
        <tbody>
          {all.map(({ name, in: location, required, description, schema }) => {
            const at = parameterKey(location, name);
            const set = (value: string) => change({ values: { ...draft.values, [at]: value } });
            return (
              <tr key={at}>
                <FieldName
                  name={name}
                  note={locationLabels[location]}
                  schema={schema.enum ? null : schema}
                />
                <td>
                  <Text>{description}</Text>
                </td>
                <td>
                  <Value
                    name={name}
                    options={schema.type === 'boolean' ? [true, false] : schema.enum}
                    isRequired={required}
                    value={draft.values[at] ?? ''}
                    onChange={set}
                  />
                </td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </section>
  );
}

interface ValueProps {
  readonly name: string;
  readonly options: readonly unknown[] | undefined;
  readonly isRequired: boolean;
  readonly value: string;
  readonly onChange: (value: string) => void;
}

function Value({ name, options, isRequired, value, onChange }: ValueProps): JSX.Element {
  if (options)
    return (
      <select
        aria-label={name}
        value={value}
        onChange={(event) => onChange(event.currentTarget.value)}
      >
        {['', ...options.map(String)].map((one) => (
          <option key={one}>{one}</option>
        ))}
      </select>
    );
  return (
    <input
      class="mono"
      aria-label={name}
      required={isRequired}
      autocomplete="off"
      spellcheck={false}
      value={value}
      onInput={(event) => onChange(event.currentTarget.value)}
    />
  );
}

function Body({ call, draft, change }: DraftProps & { readonly call: Call }): JSX.Element | null {
  const [media] = Object.values(call.requestBody?.content ?? {});
  if (!media) return null;
  const { schema = {} } = media;
  return (
    <section>
      <h2>Body</h2>
      {media.example === undefined && shapesOf(schema).length === 0 ? (
        <input
          type="file"
          aria-label="Body"
          onChange={({ currentTarget: { files } }) => change({ body: files?.[0] ?? null })}
        />
      ) : (
        <textarea
          aria-label="Body"
          spellcheck={false}
          rows={Math.min(30, String(draft.body ?? '').split('\n').length)}
          value={String(draft.body ?? '')}
          onInput={(event) => change({ body: event.currentTarget.value })}
        />
      )}
      <Fields name="Body" schema={schema} />
    </section>
  );
}
