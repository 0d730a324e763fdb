/** JavaScript has no compiler to reject an option that is misspelled or has the wrong type. */
import { tagOf } from './item.ts';
import type { CheckOptions } from './option-names.ts';
import { warnOnce } from './warn.ts';

export const checkOptions: CheckOptions = (method, options, known) => {
  if (options !== undefined && tagOf(options) !== 'Object') {
    warnOnce(`${method}() ignores the ${tagOf(options)} in place of an object; ${accepted(known)}`);
    return;
  }
  for (const name of Object.keys(options ?? {})) {
    const value = (options as Record<string, unknown>)[name];
    if (value === undefined) {
      if (name === 'ifRevision' && isListed(name, known))
        warnOnce(
          `${method}() ignores an undefined ifRevision; omit it, or pass item?.revision ?? 0`,
        );
    } else if (!isListed(name, known))
      warnOnce(`${method}() ignores the unknown option "${name}"; ${accepted(known)}`);
    else if (value && !isUsable(name, value))
      warnOnce(`${method}() cannot use the option "${name}"; check its type`);
  }
};

export const accepted = (known: string) =>
  `it accepts ${known.replaceAll('!', '').replaceAll(' ', ', ') || 'no options'}`;

export function isListed(name: string, known: string): boolean {
  return ` ${known} `.includes(` ${name} `) || ` ${known} `.includes(` ${name}! `);
}

/** Finds the mistakes that cause no error, or none until much later. */
// biome-ignore lint/suspicious/noExplicitAny: it inspects arbitrary input
export function isUsable(name: string, value: any): boolean {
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
    case 'strict':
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
