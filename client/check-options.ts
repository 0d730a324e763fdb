/** JavaScript has no compiler to reject an option that is misspelled or has the wrong type. */
import { tagOf } from './item.ts';
import type { CheckOptions } from './option-names.ts';
import { warnOnce } from './warn.ts';

export const checkOptions: CheckOptions = (method, options, known) => {
  const accepted = () => `it accepts ${known.replaceAll(' ', ', ')}`;
  if (options !== undefined && tagOf(options) !== 'Object') {
    warnOnce(`${method}() ignores the ${tagOf(options)} in place of an object; ${accepted()}`);
    return;
  }
  for (const [name, value] of Object.entries(options ?? {})) {
    if (value === undefined) continue;
    if (!` ${known} `.includes(` ${name} `))
      warnOnce(`${method}() ignores the unknown option "${name}"; ${accepted()}`);
    else if (value && !isUsable(name, value))
      warnOnce(`${method}() cannot use the option "${name}"; check its type`);
  }
};

/** Finds the mistakes that cause no error, or none until much later. */
// biome-ignore lint/suspicious/noExplicitAny: it inspects arbitrary input
function isUsable(name: string, value: any): boolean {
  switch (name) {
    case 'keep':
      return value.read && typeof value.write === 'function';
    case 'schema':
      return typeof value['~standard']?.validate === 'function';
    case 'onEvent':
    case 'waitUntil':
      return typeof value === 'function';
    case 'lease':
      return typeof value !== 'object' || value.id;
    case 'breaker':
    case 'keys':
    case 'previous':
    case 'purge':
      return value === true;
    case 'cf':
    case 'limits':
    case 'metadata':
    case 'signal':
    case 'token':
      return true;
    default:
      return typeof value !== 'object' || !`${value.toString?.()}`.startsWith('[object');
  }
}
