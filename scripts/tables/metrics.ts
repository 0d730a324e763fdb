/** The tables of metrics, with the help text that a scrape returns. */
import { Metrics } from '../../src/bridge/metrics.ts';
import { newCounters } from '../../src/node-do/counters.ts';
import { createRouter } from '../../src/router/app.ts';
import { fakeMembers, success } from '../../test/router/support/members.ts';
import { memberStatusOf } from '../../test/router/support/metrics.ts';
import { code, prose, table } from './markdown.ts';

/** `part` is `members`, `routers` or `bridge`. */
export async function metricTable(part: string): Promise<string> {
  const helps = await (part === 'bridge' ? bridgeMetrics() : serviceMetrics(part));
  const rows = [...helps]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, help]) => [code(name), prose(help)]);
  return table(['Metric', 'Description'], rows);
}

async function bridgeMetrics(): Promise<Map<string, string>> {
  return helpsIn(await new Metrics(() => 0).registry.metrics());
}

async function serviceMetrics(part: string): Promise<Map<string, string>> {
  const fake = fakeMembers(success);
  fake.onOtherRequest = (name) => Response.json(memberStatusOf(name, newCounters()));
  const app = createRouter();
  const scrape = async (query: string) =>
    helpsIn(await (await app.request(`/metrics${query}`, {}, fake.env)).text());
  // A metric without samples is left out, so there must have been a call.
  await app.request('/v3/kv/range', { method: 'POST', body: '{"key":"YQ=="}' }, fake.env);
  const ofRouters = new Map([
    ...(await scrape('?place=none')),
    ...(await scrape('?place=tenants')),
  ]);
  if (part === 'routers') return ofRouters;
  return new Map([...(await scrape(''))].filter(([name]) => !ofRouters.has(name)));
}

function helpsIn(page: string): Map<string, string> {
  const lines = [...page.matchAll(/^# HELP (\S+) (.+)$/gm)];
  return new Map(lines.map(([, name = '', help = '']) => [name, help]));
}
