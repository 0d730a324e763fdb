/** Reads OpenTelemetry's variables for `quorate serve`. */
import { settings, type Variables } from '../../src/common/settings/settings.ts';

/** Returns null if tracing is disabled. */
export function telemetryIn(env: Readonly<Record<string, string | undefined>>): Variables | null {
  const { OTEL_EXPORTER_OTLP_ENDPOINT: endpoint, OTEL_TRACES_EXPORTER: exporter } = env;
  if (!endpoint || exporter === 'none' || env.OTEL_SDK_DISABLED === 'true') return null;
  if (exporter && exporter !== 'otlp')
    throw invalidValue('OTEL_TRACES_EXPORTER', exporter, 'otlp or none');
  const { OTEL_EXPORTER_OTLP_PROTOCOL: protocol } = env;
  if (protocol === 'grpc')
    throw invalidValue(
      'OTEL_EXPORTER_OTLP_PROTOCOL',
      protocol,
      'http/json, which collectors usually serve on port 4318',
    );
  const given = Object.values(settings).filter(({ name }) => name.startsWith('OTEL_') && env[name]);
  const variables = Object.fromEntries(given.map(({ name }) => [name, env[name]]));
  return { ...variables, OTEL_TRACES_EXPORTER: 'otlp' };
}

function invalidValue(name: string, value: string, allowed: string): Error {
  return new Error(`${name}=${value} is invalid: expected ${allowed}`);
}
