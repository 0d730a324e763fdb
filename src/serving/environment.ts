import { trimmedVariables } from '../api/trim-settings.ts';

/**
 * Removes line endings from the variables of this process, so that no reader of a setting has to,
 * including workerd. `names` limits which variables change.
 */
export function trimEnvironment(names?: RegExp): void {
  Object.assign(process.env, trimmedVariables(process.env, names));
}
