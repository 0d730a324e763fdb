import { invalid, type QuorateError } from '../errors.ts';

/**
 * The subset of Standard Schema that the client uses. Valibot, Zod, ArkType and others implement
 * it.
 */
export interface Schema<Output> {
  readonly '~standard': {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => Checked<Output> | Promise<Checked<Output>>;
  };
}

export type MaybeTyped = { readonly schema?: Schema<unknown> | undefined };

/** The type that a schema accepts, if its library declares one. */
export type InputOf<S> = S extends {
  readonly '~standard': { readonly types?: { readonly input: infer Input } | undefined };
}
  ? Input
  : unknown;

export type Checked<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

/** A schema's output for a stored value. */
export interface Decoded<T = unknown> {
  readonly value: T;
  /** Builds the reading that the schema has accepted. It is a new copy, because a schema may modify its input. */
  input(): unknown;
}

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** Returns the schema's output, or throws `invalid-value`. `what` names the value in that error. */
export async function validate<T>(schema: Schema<T>, value: unknown, what: string): Promise<T> {
  const checked = await schema['~standard'].validate(value);
  if (checked.issues) throw mismatch(what, checked.issues);
  return checked.value;
}

export function mismatch(what: string, issues: readonly Issue[]): QuorateError {
  const lines = issues.map((issue) =>
    [namesOf(issue).join('.'), issue.message].filter(Boolean).join(': '),
  );
  return invalid(`${what} does not match the schema: ${lines.join('; ')}`);
}

export function namesOf({ path = [] }: Issue): string[] {
  return Array.from(path, (part) => String(typeof part === 'object' ? part.key : part));
}
