/**
 * Lets the compiler check a list of option names, separated by spaces, against the options' type.
 *
 * A `!` follows each guard: an option without which a call has no condition or limit, or reaches more
 * than it should. A strict client refuses a guard that is present but empty. Decide this when you add
 * an option, because a later `!` would break programs.
 */

type Words<List> = List extends `${infer First} ${infer Rest}`
  ? Unmarked<First> | Words<Rest>
  : Exclude<Unmarked<List>, ''>;
type Unmarked<Word> = Word extends `${infer Guard}!` ? Guard : Word;
type Keys<Options> = Options extends unknown ? keyof Options & string : never;
type Mismatch<Options, List> =
  | Exclude<Keys<Options>, Words<List>>
  | Exclude<Words<List>, Keys<Options>>;

/** TypeScript has `NoInfer` only since version 5.4. */
type Uninferred<T> = [T][T extends unknown ? 0 : never];

/** `List` if it names exactly the fields of `Options`. Otherwise, the error shows the names that differ. */
export type NamesOf<Options, List extends string> = List &
  Uninferred<
    [Mismatch<Options, List>] extends [never] ? unknown : { differs: Mismatch<Options, List> }
  >;

/** Warns if `options` has a field that is not in `known`. */
export type CheckOptions = <Options extends object, List extends string>(
  method: string,
  options: Options,
  known: NamesOf<Options, List>,
) => void;
