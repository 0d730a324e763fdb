/** The types of a table's columns, and how a schema checks them. */
import type { InputOf, Schema } from '../keys/schema.ts';

/** The values that each type of column is compared with. */
interface Operands {
  string: string;
  text: string;
  number: number;
  boolean: boolean;
  date: string | number | Date;
}

export type ColumnType = keyof Operands;

/**
 * The type of a column, alone or with options. A column is required unless it is optional or has a default.
 * `from` is the path of its field, such as `address.city`, or several paths, of which the first with a value counts.
 */
export type Column =
  | ColumnType
  | {
      [Type in ColumnType]: {
        readonly type: Type;
        readonly from?: string | readonly string[];
        readonly optional?: boolean;
        readonly default?: Exclude<Operands[Type], Date>;
      };
    }[ColumnType];

/** What the compiler knows about a column: its type, and the values that it has in results. */
export interface Known {
  readonly type: ColumnType;
  readonly value: unknown;
}

export type KnownColumns = Readonly<Record<string, Known>>;

export type OperandOf<K extends Known> = K['type'] extends 'date'
  ? Operands['date'] | Extract<K['value'], null>
  : K['value'];

type TypeOf<C> = C extends { readonly type: infer Type extends ColumnType } ? Type : C & ColumnType;
type PathsOf<C, Name> = C extends { readonly from: infer From }
  ? From extends readonly (infer Path)[]
    ? Path
    : From
  : Name;

type OutputOf<S> = S extends Schema<infer Output> ? Output : unknown;
/** A loose schema accepts any name, so only the names that it declares count. */
type Declared<T> = keyof { [K in keyof T as string extends K ? never : K]: unknown };
/** Marks a path that the type does not have. */
type Absent = { readonly '~absent': true };

type FieldAt<T, Path> = unknown extends T
  ? unknown
  : T extends null | undefined
    ? undefined
    : Path extends `${infer First}.${infer Rest}`
      ? FieldAt<FieldAt<T, First>, Rest>
      : Path extends Declared<T> & keyof T
        ? T[Path]
        : [Declared<T>] extends [never]
          ? Path extends keyof T
            ? T[Path] | undefined
            : Absent
          : Absent;

/** The stored field has the schema's input type. A schema that coerces accepts anything, so its output counts. */
type Stored<S, Path> =
  unknown extends FieldAt<InputOf<S>, Path>
    ? FieldAt<OutputOf<S>, Path>
    : FieldAt<InputOf<S>, Path>;

type Present<Field> = Exclude<Field, Absent | null | undefined>;
type IsRequired<Field> = [Field] extends [Present<Field>] ? true : false;

type MistakeIn<C, Field, Output> = unknown extends Field
  ? never
  : [Present<Field>] extends [never]
    ? 'the schema has no such field'
    : [Present<Field>] extends [Operands[TypeOf<C>]]
      ? C extends { readonly default: infer Default }
        ? [Default] extends [TypeOf<C> extends 'string' ? Present<Field> : unknown]
          ? never
          : 'the schema does not allow this default'
        : C extends { readonly from: readonly unknown[] }
          ? never
          : IsRequired<Field> extends true
            ? never
            : IsRequired<Output> extends true
              ? "the field has a default in the schema, so the column needs that 'default' too"
              : C extends { readonly optional: true }
                ? never
                : "the field is optional, so the column needs 'optional' or 'default'"
      : 'the field has another type in the schema';

/** Replaces each column that does not fit the schema with the reason, which the compiler then shows. */
export type Checked<C, S> = {
  readonly [N in keyof C]: MistakeIn<
    C[N],
    Stored<S, PathsOf<C[N], N>>,
    FieldAt<OutputOf<S>, PathsOf<C[N], N>>
  > extends infer Mistake
    ? [Mistake] extends [never]
      ? unknown
      : { readonly mistake: Mistake }
    : never;
};

type ValueOf<Type, Field> = Type extends 'string'
  ? unknown extends Field
    ? string
    : Present<Field>
  : Type extends 'number' | 'boolean'
    ? Operands[Type]
    : string;

export type Resolved<C, S> = {
  readonly [N in keyof C & string]: {
    readonly type: TypeOf<C[N]>;
    readonly value:
      | ValueOf<TypeOf<C[N]>, Stored<S, PathsOf<C[N], N>>>
      | (C[N] extends { readonly optional: true } ? null : never);
  };
};
