/**
 * Removes what a file adds to a setting: `wrangler secret put < file`, Kubernetes secrets and env
 * files saved on Windows leave a line ending, and some editors write a byte order mark.
 */

const addedByFiles = /^\uFEFF|[\r\n]+$/g;

/** Trims a string. A blank secret must not turn into no secret, which would open the service. */
export function trimmed<Value>(name: string, value: Value): Value | string {
  if (typeof value !== 'string') return value;
  return value.replace(addedByFiles, '') || (/(TOKEN|SECRET)$/.test(name) ? value : '');
}

/** The variables of `env` that change when trimmed, with their new values. */
export function trimmedVariables(env: object, names = /./): Record<string, string> {
  const entries = Object.entries(env).filter(
    ([name, value]) => names.test(name) && trimmed(name, value) !== value,
  );
  return Object.fromEntries(entries.map(([name, value]) => [name, trimmed(name, value)]));
}
