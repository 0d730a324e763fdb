/** What procedures and tasks have in common, and what `withProcedures` reads of them (src/router/procedures/listing.ts). */
import { invalid } from '../errors.ts';
import { readOptions } from '../read-options.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { msOf } from '../util/time.ts';
import type { RetryOptions, TaskOptions } from './types.ts';

export interface Definition {
  readonly name: string;
  readonly isTask: boolean;
  readonly attempts: number;
  readonly timeoutMs: number;
  readonly onFailure: Definition | undefined;
  /** Only a task has this option. */
  readonly concurrency: number | undefined;
}

/** Another copy of this library finds the definition under the same key. */
export const definitionKey = Symbol.for('quorate.procedure');

const timeoutMsMin = 1_000;
const timeoutMsMax = 300_000;

const concurrencyMax = 128;

const retryRules = {
  attempts: {
    isValid: (value) => Number.isInteger(value) && Number(value) > 0,
    advice: () => 'pass a positive integer',
  },
  timeout: rule.duration,
  onFailure: rule.guard({
    isValid: (value) => definitionIn(value)?.isTask === false,
    advice: () => 'pass the result of procedure()',
  }),
} satisfies Rules<RetryOptions<never>>;

const taskRules = {
  ...retryRules,
  concurrency: {
    isValid: (value) => retryRules.attempts.isValid(value) && Number(value) <= concurrencyMax,
    advice: () => `pass an integer from 1 to ${concurrencyMax}`,
  },
} satisfies Rules<TaskOptions<never>>;

const definitionIn = (value: unknown): Definition | undefined => Object(value)[definitionKey];

/** Checks the arguments of `procedure()` or `task()`. */
export function define<Input>(
  kind: 'procedure' | 'task',
  name: string,
  work: unknown,
  options: TaskOptions<Input> | undefined,
): Definition {
  if (typeof name !== 'string' || !/^[\w./-]{1,64}$/.test(name) || typeof work !== 'function')
    throw invalid(
      `${kind}() needs a name of up to 64 letters, digits or the characters _ . / -, and a function`,
    );
  const isTask = kind === 'task';
  const given = options ?? {};
  const checked: TaskOptions<Input> = isTask
    ? readOptions(kind, given, taskRules)
    : readOptions<RetryOptions<Input>>(kind, given, retryRules);
  const { attempts = 9, timeout = '30s', onFailure, concurrency } = checked;
  const timeoutMs = Math.ceil(msOf(timeout));
  if (timeoutMs < timeoutMsMin || timeoutMs > timeoutMsMax)
    throw invalid(`${kind}() needs a "timeout" from 1s to 5m; start a Workflow for longer work`);
  return { name, isTask, attempts, timeoutMs, concurrency, onFailure: definitionIn(onFailure) };
}

export function definitionOf(method: string, given: unknown): Definition {
  const definition = definitionIn(given);
  if (definition) return definition;
  throw invalid(`${method}() needs the result of procedure() or task() as its first argument`);
}

export function callIdOf(method: string, given: unknown): string {
  const id = Number.isSafeInteger(given) ? String(given) : given;
  if (typeof id === 'string' && /^[^\p{Cc}\p{Surrogate}]{1,256}$/u.test(id)) return id;
  throw invalid(
    `${method}() needs an ID that is an integer, or a string of 1 to 256 characters without control characters`,
  );
}
