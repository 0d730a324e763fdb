/** Shows the fields of a JSON value as a table, with nested fields collapsed. */
import { Fragment, type JSX } from 'preact';
import { limitsOf, type Schema, shapesOf, typeOf } from './schema.ts';
import { Text } from './text.tsx';

interface FieldsProps {
  /** The table's label for screen readers. */
  readonly name: string;
  readonly schema: Schema;
}

export function Fields({ name, schema }: FieldsProps): JSX.Element {
  return (
    <>
      {distinctShapes(schema).map((shape, at) => (
        <Shape
          key={at}
          name={at === 0 ? name : `${name}, form ${at + 1}`}
          shape={shape}
          isNext={at > 0}
        />
      ))}
    </>
  );
}

/** Shapes that differ only in the types of their fields are shown once. */
const distinctShapes = (schema: Schema): readonly Schema[] => [
  ...new Map(
    shapesOf(schema).map((shape) => [Object.keys(shape.properties ?? {}).join(), shape]),
  ).values(),
];

function Shape(props: {
  readonly name: string;
  readonly shape: Schema;
  readonly isNext: boolean;
}): JSX.Element {
  const { name, shape, isNext } = props;
  return (
    <>
      {isNext && <p class="ref-or">or</p>}
      <table class="ref-table" aria-label={name}>
        <tbody>
          {Object.entries(shape.properties ?? {}).map(([field, schema]) => (
            <Fragment key={field}>
              <tr>
                <FieldName
                  name={field}
                  note={shape.required?.includes(field) ? '' : 'optional'}
                  schema={schema}
                />
                <td>
                  <Text>{schema.description ?? ''}</Text>
                </td>
              </tr>
              {shapesOf(schema).length > 0 && (
                <tr class="ref-inner">
                  <td colSpan={2}>
                    <details>
                      <summary>
                        Fields of <code>{field}</code>
                      </summary>
                      <Fields name={field} schema={schema} />
                    </details>
                  </td>
                </tr>
              )}
            </Fragment>
          ))}
        </tbody>
      </table>
    </>
  );
}

export function FieldName(props: {
  readonly name: string;
  readonly note: string | undefined;
  /** Null if the field's input already lists the allowed values. */
  readonly schema: Schema | null;
}): JSX.Element {
  const { name, note, schema } = props;
  return (
    <th scope="row">
      <code>{name}</code>
      {note && <small> {note}</small>}
      {schema && (
        <small class="ref-type">
          {[typeOf(schema), limitsOf(schema)].filter(Boolean).join(', ')}
        </small>
      )}
    </th>
  );
}
