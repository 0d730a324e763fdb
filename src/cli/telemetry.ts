/** Reads OpenTelemetry's variables for `quorate serve`. */
import type { Telemetry } from '../serving/workerd-config.ts';

/** Returns null if tracing is disabled. */
export function telemetryIn(env: Readonly<Record<string, string | undefined>>): Telemetry | null {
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
  const { OTEL_TRACES_SAMPLER: sampler, OTEL_TRACES_SAMPLER_ARG: share } = env;
  return {
    endpoint,
    headers: env.OTEL_EXPORTER_OTLP_HEADERS || undefined,
    serviceName: env.OTEL_SERVICE_NAME || undefined,
    sampler: sampler || undefined,
    samplerArg: share || undefined,
  };
}

function invalidValue(name: string, value: string, allowed: string): Error {
  return new Error(`${name}=${value} is invalid: expected ${allowed}`);
}
