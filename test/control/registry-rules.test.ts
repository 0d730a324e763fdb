/** Only a registry that is created with daily reports packs its responses. */
import { afterEach, expect, test } from 'vitest';
import type { Cluster } from '../sim/cluster.ts';
import { Bucket, Deployment, minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(restoreClock);

const rulesOf = (group: Cluster) => [1, 2, 3].map((slot) => group.status(slot).rules?.applied);

/** A read creates the registry, and leaves it empty. */
async function createRegistry(settings: Partial<Cluster['settings']>, vars = {}) {
  const site = new Deployment(new Bucket(), { MEMBERS: '3', ...vars });
  const registry = site.group('_system');
  registry.settings = { ...registry.settings, ...settings };
  await site.must('GET', '/admin/backups/status');
  await site.world.pass(minute);
  registry.stopAll();
  return { site, registry };
}

test.each(['', '3'])(
  'a new registry with daily reports has rules 19 (preferred leader: "%s")',
  async (PREFERRED_LEADERS) => {
    const { site, registry } = await createRegistry(
      {},
      { USAGE_REPORTS: 'daily', PREFERRED_LEADERS },
    );
    await site.must('PUT', '/admin/tenants/acme');
    await site.world.pass(minute);
    expect(rulesOf(registry)).toEqual([19, 19, 19]);
    expect(rulesOf(site.group('acme'))).not.toContain(19);
  },
);

test.for([{ reportsDaily: false }, { reportsDaily: true, allowsRollback: true }])(
  'a registry that was created with %o never switches',
  { tags: 'long' },
  async (settings) => {
    const { site, registry } = await createRegistry(settings);
    registry.settings = { ...registry.settings, reportsDaily: true, allowsRollback: false };
    await site.must('PUT', '/admin/tenants/acme', { size: 1 });
    for (let n = 0; n < 33; n += 1)
      await site.must('PATCH', '/admin/tenants/acme', { labels: { n: `${n}` } });
    await site.world.pass(minute);
    expect(rulesOf(registry)).toEqual([14, 14, 14]);
  },
);
