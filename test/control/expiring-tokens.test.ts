/** A tenant needs attention while a token that is in use is about to expire. */
import { afterEach, expect, test } from 'vitest';
import { Fleet } from '../sim/fleet.ts';
import { restoreClock } from '../support/real-clock.ts';

const dayMs = 86_400_000;

afterEach(restoreClock);

test('tokens are reported from their first use in their last 14 days until they are revoked', {
  tags: 'long',
}, async () => {
  const fleet = new Fleet(1);
  fleet.reportsUsage = true;
  const send = async (...request: Parameters<Fleet['request']>) =>
    (await fleet.world.settle(fleet.request(...request)))?.json;
  const issue = (name: string, ttl: string) =>
    send('POST', '/t/acme/v1/tokens', { name, scope: 'write', ttl });
  const reported = async () => {
    await fleet.world.pass(60_000);
    const { attention, expiring_tokens = [] } = await send('GET', '/admin/tenants/acme');
    expect(attention).toEqual(expiring_tokens.length > 0 ? ['token-expiring'] : undefined);
    return expiring_tokens.map(({ name }: { name: string }) => name);
  };
  await send('PUT', '/admin/tenants/acme');
  const [reader, writer] = [await issue('reader', '15d'), await issue('writer', '16d')];
  await issue('unused', '5d');
  for (const { token } of [reader, writer, await issue('short-lived', '1h')])
    await send('PUT', '/v1/kv/a', 1, token);
  expect(await reported()).toEqual([]);

  await fleet.world.pass(2 * dayMs);
  expect(await send('GET', '/v1/kv/a', undefined, reader.token)).toBe(1);
  expect(await reported()).toEqual(['reader']);

  for (const slot of [1, 2, 3]) fleet.group('acme').stop(slot, 'crash');
  await send('PUT', '/v1/kv/a', 2, writer.token);
  expect(await reported()).toEqual(['reader', 'writer']);

  for (const slot of [1, 2, 3]) fleet.group('acme').stop(slot, 'crash');
  await send('DELETE', `/t/acme/v1/tokens/${reader.id}`);
  expect(await reported()).toEqual(['writer']);

  await fleet.world.pass(15 * dayMs);
  const { detail } = await send('GET', '/v1/kv/a', undefined, writer.token);
  expect(detail).toContain(`the token expired at ${writer.expires_at}`);
});

test.each([
  ['acme', '/t/acme/v1/tokens', 'read', '/v1/kv/a'],
  ['default', '/v1/tokens', 'read', '/v1/kv/a'],
  ['_system', '/admin/tokens', 'tenants:read', '/admin/tenants'],
])(
  '%s: each expiring token causes one alert',
  { tags: 'long' },
  async (tenant, tokens, scope, path) => {
    const alerts: [string, string[]][] = [];
    const fetch = async (_: unknown, init?: RequestInit) => {
      const { name, expiring_tokens = [] } = JSON.parse(String(init?.body)).data;
      alerts.push([name, expiring_tokens.map((token: { name: string }) => token.name)]);
      return new Response();
    };
    const fleet = new Fleet(1, {
      ALERT_URL: 'https://pager.example',
      ALERTS: { fetch } as Fetcher,
    });
    fleet.reportsUsage = true;
    const send = async (...request: Parameters<Fleet['request']>) => {
      const response = await fleet.world.settle(fleet.request(...request));
      await fleet.world.pass(60_000);
      return response?.json;
    };
    await send('PUT', '/admin/tenants/acme');
    const first = await send('POST', tokens, { name: 'first', scope, ttl: '10d' });
    const second = await send('POST', tokens, { name: 'second', scope, ttl: '11d' });
    for (const { token } of [first, first, second]) await send('GET', path, undefined, token);
    for (const { id } of [first, second]) await send('DELETE', `${tokens}/${id}`);
    expect(alerts).toEqual([['first'], ['first', 'second'], []].map((names) => [tenant, names]));
  },
);
