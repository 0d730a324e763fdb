/** The errors of queries, and the checks of their JSON. */
import { isObject } from './frozen/cells.ts';

export class QueryError extends Error {
  override readonly name = 'QueryError';
  /** A problem code of /v1. */
  readonly code:
    | 'bad-query'
    | 'bad-record'
    | 'query-too-large'
    | 'table-limit'
    | 'snapshot-expired';
  /** The key of the record that has caused the error, with one character for each byte. */
  readonly key: string | undefined;

  constructor(code: QueryError['code'], message: string, key?: string) {
    super(message);
    this.code = code;
    this.key = key;
  }
}

export function refuse(message: string): never {
  throw new QueryError('bad-query', message);
}

/** With `names`, any other field is refused. */
export function fieldsOf(value: unknown, what: string, names?: readonly string[]) {
  if (!isObject(value)) refuse(`${what} must be an object`);
  const unknown = names && Object.keys(value).find((name) => !names.includes(name));
  if (unknown !== undefined)
    refuse(`${what} has no option "${unknown}"; it accepts ${names?.join(', ')}`);
  return value;
}

export function listOf(value: unknown, what: string, lengthMax: number): readonly unknown[] {
  if (Array.isArray(value) && value.length <= lengthMax) return value;
  return refuse(`${what} must be an array of at most ${lengthMax} items`);
}
