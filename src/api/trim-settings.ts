/**
 * Removes what a file adds to a setting: `wrangler secret put < file`, Kubernetes secrets and env
 * files saved on Windows leave a line ending, and some editors write a byte order mark.
 */

const addedByFiles = /^\uFEFF|[\r\n]+$/g;

/** The variables of `env` that change when trimmed, with their new values. */
export function trimmedVariables(env: object, names = /./): Record<string, string> {
  const changed: Record<string, string> = {};
  for (const [name, value] of Object.entries(env)) {
    if (typeof value !== 'string' || !names.test(name)) continue;
    const trimmed = value.replace(addedByFiles, '');
    // A blank secret must not turn into no secret, which would open the service.
    const isBlankSecret = trimmed === '' && /(TOKEN|SECRET)$/.test(name);
    if (trimmed !== value && !isBlankSecret) changed[name] = trimmed;
  }
  return changed;
}

const trimmedEnvs = new WeakMap<object, object>();

/** A Worker's `env` with trimmed variables. The same `env` always gives the same object. */
export function trimmedEnv<Env extends object>(env: Env): Env {
  const known = trimmedEnvs.get(env);
  if (known !== undefined) return known as Env;
  const changed = trimmedVariables(env);
  const trimmed = Object.keys(changed).length === 0 ? env : { ...env, ...changed };
  trimmedEnvs.set(env, trimmed);
  return trimmed;
}
