/** `fresh` queries the members for what they have not reported, and an export says when it may be incomplete. */
import { afterEach, expect, test } from 'vitest';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { get } from '../sim/support.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(restoreClock);

/** The tenant has three requests, of which the registry has none. */
async function deploy(size = 3) {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', OPEN_TENANTS: 'true' });
  site.countsUsage = true;
  await site.must('PUT', '/admin/tenants/acme', { size });
  for (let count = 0; count < 3; count += 1) {
    await site.must('PUT', '/t/acme/v1/kv/a', 1);
    await site.world.pass(minute);
  }
  const exported = async (query: string) => {
    const init = { headers: { authorization: 'Bearer secret' } };
    const response = await site.world.settle(site.fetch(`/admin/usage?${query}`, init));
    const text = new TextDecoder().decode(response?.body);
    return { status: response?.status, warning: response?.headers.get('kv-warning'), text };
  };
  return { site, group: site.group('acme'), exported };
}

test("a tenant's record queries its members only on request", async () => {
  const { site, group } = await deploy();
  group.traffic.length = 0;
  expect((await site.must('GET', '/admin/tenants/acme')).usage.revision).toBeLessThan(4);
  expect(group.traffic).toEqual([]);
  const fresh = await site.must('GET', '/admin/tenants/acme?fresh=true');
  expect([fresh.usage.revision, fresh.warning]).toEqual([4, undefined]);
  group.refuse = ({ to }) => to === 3;
  expect(await site.must('GET', '/admin/tenants/acme?fresh=true')).toMatchObject({
    usage: { revision: 4 },
    warning: expect.stringMatching('may be outdated'),
  });
});

test('an export is complete at 06:00 on the next day, but only a fresh one can promise that', async () => {
  const { site, exported } = await deploy();
  const day = 'from=2027-01-01&to=2027-01-01';
  expect((await exported('')).warning).toMatch('usage from 2027-01-01 on may be incomplete');
  await site.world.pass(29.5 * hour);
  expect((await exported(day)).warning).toMatch('until 06:00');
  await site.world.pass(0.5 * hour);
  const { warning, text } = await exported(day);
  expect(warning).toMatch('any member that has not reached the registry');
  expect(JSON.parse(text).items).toMatchObject([{ requests: 3 }]);
});

test.for(['fresh=true', 'fresh=true&id=acme'])(
  "%s has every member's requests, which the nightly reports do not count again",
  async (query) => {
    const { site, group, exported } = await deploy();
    await get(group, 2, 'a', { serializable: true });
    const { warning, text } = await exported(query);
    expect([warning, JSON.parse(text).items]).toMatchObject([null, [{ id: 'acme', requests: 4 }]]);
    await site.world.pass(30 * hour);
    const { items } = await site.must('GET', '/admin/usage?from=2027-01-01&to=2027-01-01');
    expect(items).toMatchObject([{ requests: 4 }]);
  },
);

test('without a member, a fresh export warns, or fails as CSV', async () => {
  const { group, exported } = await deploy();
  group.refuse = ({ to }) => to === 2;
  expect(await exported('fresh=true')).toMatchObject({
    status: 200,
    warning: expect.stringMatching('the usage of acme may be incomplete'),
  });
  expect(await exported('fresh=true&as=csv')).toMatchObject({ status: 503 });
});

test('a fresh export has each tenant once, across its pages', { tags: 'long' }, async () => {
  const { site } = await deploy(1);
  const others = ['default', ...Array.from({ length: 50 }, (_, at) => `t${10 + at}`)];
  for (const name of others) await site.must('PUT', `/t/${name}/v1/kv/a`, 1);
  await site.world.pass(minute);
  const pages = [await site.must('GET', '/admin/usage?fresh=true')];
  for (let cursor = pages[0].next_cursor; cursor; cursor = pages.at(-1).next_cursor)
    pages.push(await site.must('GET', `/admin/usage?fresh=true&cursor=${cursor}`));
  expect(pages.length).toBeGreaterThan(1);
  expect(pages.flatMap(({ items }) => items).map(({ id }) => id)).toEqual(['acme', ...others]);
});

test('a fresh export has the requests that an outage of the registry has held back', async () => {
  const { site, exported } = await deploy();
  await site.world.pass(23 * hour);
  site.group('_system').refuse = () => true;
  await site.world.pass(8 * hour);
  site.group('_system').refuse = () => false;
  const { warning, text } = await exported('from=2027-01-01&to=2027-01-01&fresh=true');
  expect([warning, JSON.parse(text).items]).toMatchObject([null, [{ requests: 3 }]]);
});
