/** JavaScript has no compiler to reject an option that is misspelled or has the wrong type. */
import { invalid } from './errors.ts';
import { tagOf } from './item.ts';
import type { CheckOptions } from './option-names.ts';
import { warnOnce } from './warn.ts';

/** Without one of these, a call has no condition or limit, or reaches more than it should. */
const guards =
  /^(ifRevision|once|unchangedSince|dryRun|compare|by|min|max|key|prefix|prefixes|tenant|id|label|jurisdiction)$/;

export const checkOptions: CheckOptions = (method, options, known) =>
  check(method, options, known, false);

export const checkStrictly: CheckOptions = (method, options, known) => {
  check(method, options, known, true);
  refuseLostGuards(method, options);
};

function check(method: string, options: object, known: string, isStrict: boolean): void {
  const report = (problem: string) => {
    if (isStrict) throw invalid(`${method}() ${problem.replace('ignores', 'refuses')}`);
    warnOnce(`${method}() ${problem}`);
  };
  const accepted = () => `it accepts ${known.replaceAll(' ', ', ')}`;
  if (options !== undefined && tagOf(options) !== 'Object') {
    report(`ignores the ${tagOf(options)} in place of an object; ${accepted()}`);
    return;
  }
  for (const [name, value] of Object.entries(options ?? {})) {
    if (!` ${known} `.includes(` ${name} `)) {
      if (isStrict || value !== undefined)
        report(`ignores the unknown option "${name}"; ${accepted()}`);
    } else if (name === 'ifRevision' && value === undefined)
      report('ignores an undefined ifRevision; omit it, or pass item?.revision ?? 0');
    else if (value && !isUsable(name, value))
      report(`cannot use the option "${name}"; check its type`);
  }
}

export function refuseLostGuards(method: string, options: unknown): void {
  for (const [name, value] of Object.entries(options ?? {}))
    if (/^(prefix|start)$/.test(name) && value?.length === 0) {
      if (method === 'delete')
        throw invalid(`delete() refuses an empty ${name}; for all keys, pass { start: '\\0' }`);
    } else if (guards.test(name) && (value ?? '') === '')
      throw invalid(`${method}() got no value for "${name}"; pass one, or omit the option`);
}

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
