// @module-tag nightly
/** Deployments with more tenants than fit in a page, in the benchmark's emulation of Cloudflare. */
import { transformSync } from 'esbuild';
import { afterEach, expect, test, vi } from 'vitest';
import { compile } from '../../bench/app/bundle.ts';
import { nameOf } from '../../bench/app/large-backup.ts';
import { ManyTenants } from '../../bench/app/registry.ts';
import { restoreClock } from '../support/real-clock.ts';
import { releasedScript } from '../support/released-worker.ts';

const count = 1_100;
const released = compile(transformSync(releasedScript(), { format: 'cjs' }).code);

afterEach(restoreClock);

test('a large registry is surveyed by its leader, and the last release restores its backup', {
  timeout: 300_000,
}, async () => {
  vi.spyOn(console, 'error').mockImplementation(() => {});
  const site = new ManyTenants();
  await site.populate(count);
  // From Asia, this is too short for a scan by the router.
  expect(
    await site.admin('apac', 'GET', 'tenants?attention=1&include=implicit&timeout=1500ms'),
  ).toMatchObject({
    items: [{ name: nameOf(999), attention: ['full'] }],
    totals: { tenants: count, attention: 1, complete: true },
  });
  await site.backUpRegistry(80);

  const next = site.successor(released);
  await next.restoreRegistry();
  expect((await next.admin('apac', 'GET', 'tenants?sort=bytes')).totals).toMatchObject({
    tenants: count,
    complete: true,
  });
  const { items } = await next.admin('weur', 'GET', 'tenants?search=001099+99');
  expect(items.map(({ name }) => name)).toEqual([nameOf(1_099)]);
  next.close();
});
