import { s3Variables } from '../../src/backup/s3.ts';
import { settings } from '../../src/common/settings/settings.ts';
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

/** PORT, HOST and DATA_DIR have no other name, because Kubernetes sets QUORATE_PORT for a service named quorate. */
export const prefixableNames = [
  ...Object.values(settings).map(({ name }) => name),
  ...s3Variables,
  ...['EVICT_IDLE', 'AWS_CA_BUNDLE', 'CLUSTER_SECRET'],
  ...['OTEL_EXPORTER_OTLP_PROTOCOL', 'OTEL_SDK_DISABLED'],
];

/** The name under which the user has set a variable, for a message about its value. */
export const givenName = (env: Readonly<NodeJS.Dict<string>>, name: string): string =>
  env[`QUORATE_${name}`] && prefixableNames.includes(name) ? `QUORATE_${name}` : name;

/** Returns the variables that `env` has with the prefix QUORATE_, by their short names. Throws if two spellings differ. */
export function prefixedVariables(
  env: NodeJS.Dict<string>,
  names: readonly string[] = prefixableNames,
): Record<string, string> {
  const variables: Record<string, string> = {};
  for (const name of names) {
    const value = env[`QUORATE_${name}`];
    if (!value) continue;
    if (env[name] && env[name] !== value)
      throw new Error(`${name} and QUORATE_${name} have different values; unset one of them`);
    variables[name] = value;
  }
  return variables;
}
