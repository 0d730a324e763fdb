import { trimmedVariables } from '../../src/common/settings/trim-settings.ts';

/**
 * Removes line endings from the variables of this process, so that no reader of a setting has to,
 * including workerd. `names` limits which variables change.
 */
export function trimEnvironment(names?: RegExp): void {
  Object.assign(process.env, trimmedVariables(process.env, names));
}

/**
 * Given OpenTelemetry's variables, workerd would export spans of its own, whatever the sampler. They
 * contain whole URLs, with key names and tickets.
 */
export function withoutTelemetry(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(env).filter(([name]) => !name.startsWith('OTEL_')));
}
