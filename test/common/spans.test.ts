/** Which requests are sampled, and whose trace they join. */
import { expect, it, vi } from 'vitest';
import type { OtlpEnv } from '../../src/common/tracing/otlp.ts';
import { beginSpan, beginTrace } from '../../src/common/tracing/spans.ts';

const traceId = '0af7651916cd43dd8448eb211c80319c';
const traceparent = (flags: string, id = traceId) => `00-${id}-b7ad6b7169203331-${flags}`;
const siteOf = (env: OtlpEnv) => ({ env, keepGoing: () => {} });
const startTrace = (parent: string | null, env: OtlpEnv) =>
  beginTrace(siteOf({ OTEL_TRACES_EXPORTER: 'otlp', ...env }), 'x', parent);

const [sampled, unsampled] = [traceparent('01'), traceparent('00')];

it.each<[string | undefined, string | null, boolean]>([
  [undefined, null, true],
  [undefined, sampled, true],
  [undefined, unsampled, false],
  ['always_on', unsampled, true],
  ['always_off', sampled, false],
  ['parentbased_always_off', sampled, true],
  ['parentbased_always_off', null, false],
])('the sampler %s with the header %s: %s', (OTEL_TRACES_SAMPLER, parent, isSampled) => {
  expect(startTrace(parent, OTEL_TRACES_SAMPLER ? { OTEL_TRACES_SAMPLER } : {}) !== null).toBe(
    isSampled,
  );
});

it('ratio sampling depends only on the trace ID', () => {
  const env = { OTEL_TRACES_SAMPLER: 'traceidratio', OTEL_TRACES_SAMPLER_ARG: '0.25' };
  const low = traceparent('00', `${'a'.repeat(19)}3${'f'.repeat(12)}`);
  const high = traceparent('01', `${'a'.repeat(19)}4${'0'.repeat(12)}`);
  expect([startTrace(low, env) !== null, startTrace(high, env) !== null]).toEqual([true, false]);
});

it("a span joins its parent's trace, and ignores a malformed header", () => {
  expect(startTrace(sampled, {})?.traceId).toBe(traceId);
  for (const wrong of ['', 'x', traceparent('01', '0'.repeat(32)), traceparent('1')])
    expect(startTrace(wrong, {})?.traceId).not.toBe(traceId);
  const site = siteOf({ OTEL_TRACES_EXPORTER: 'otlp' });
  expect(beginSpan(site, 'x', 'client', sampled)?.traceparent).toMatch(`00-${traceId}-`);
  expect(beginSpan(site, 'x', 'client', 'x')).toBeNull();
});

it('nothing is traced without an exporter', () => {
  expect(beginTrace(siteOf({}), 'x', sampled)).toBeNull();
  expect(beginSpan(siteOf({}), 'x', 'client', sampled)).toBeNull();
});

it('a failed export does not log the endpoint, which may contain a secret', async () => {
  const logged = vi.spyOn(console, 'error').mockImplementation(() => {});
  const env = {
    OTEL_TRACES_EXPORTER: 'otlp',
    OTEL_EXPORTER_OTLP_ENDPOINT: 'https://collector.test/hush',
    OTEL_COLLECTOR: { fetch: async () => new Response(null, { status: 401 }) },
  };
  await new Promise((keepGoing) => beginTrace({ env, keepGoing }, 'x', null)?.end({}));
  expect(logged.mock.calls).toEqual([[expect.stringMatching(/^(?!.*hush).*status 401/)]]);
  logged.mockRestore();
});
