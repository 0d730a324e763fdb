/** Every object of options passes through here, whether the client is strict or not. */
import { type StoreName, withoutConditions } from './conditions.ts';
import { inheritedNames, withInherited } from './inherited.ts';
import type { NamesOf } from './option-names.ts';
import type { Settings } from './request.ts';
import { refuseMistakes } from './strict.ts';

/**
 * Returns the options with those that they inherit. A strict client throws at a mistake, and any other
 * logs a warning. `conditions` are those of `openStore` that the call can apply too.
 */
export function checked<Options extends object>(
  { strict, checkOptions }: Pick<Settings, 'strict' | 'checkOptions'>,
  method: string,
  given: Options,
  known: string,
  conditions?: readonly StoreName[],
): Options {
  // `Calls.check` has compared the names with the type.
  const all = conditions ? `${known} ${conditions.join('! ')}!` : known;
  const options = checkedFields(strict, method, given, all as never);
  if (!strict) checkOptions(method, withoutConditions(options, conditions), known as never);
  return options;
}

/** The same without warnings, for an object whose mistakes cause an error elsewhere, such as a request's body. */
export function checkedFields<Fields, List extends string>(
  isStrict: boolean | undefined,
  method: string,
  given: Fields,
  known: NamesOf<Fields, List>,
): Fields {
  if (!isStrict) return withInherited(given, known);
  const fields = withInherited(given, `${known} ${inheritedNames(given)}`, true);
  refuseMistakes(method, fields, known);
  return fields;
}
