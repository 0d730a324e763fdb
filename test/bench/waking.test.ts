// @module-tag nightly
/** Checks the advice about hibernating stores in docs/reference/regions-reference.md, in virtual time. */
import { expect, it } from 'vitest';
import { applications, withSite } from '../../bench/app/applications.ts';
import { bundleFile } from '../../bench/app/bundle.ts';
import { roundTripMs } from '../../cli/commands/drill/assumed.ts';

it('a read saves the next write a round trip, until the store hibernates again', async () => {
  const worker = await bundleFile('bench/app/customers.worker.ts');
  await withSite(applications.operations, async (site) => {
    const { world } = site;
    await site.operate('PUT', '/admin/tenants/ann', {}, 'apac');
    async function roundsAfter(pauseMs: number, operation: string): Promise<number> {
      await world.pass(pauseMs);
      const startMs = world.now;
      await world.settle(site.newIsolate('apac', worker)(`/${operation}/ann`));
      return Math.floor((world.now - startMs) / roundTripMs('apac', 'oc'));
    }
    await roundsAfter(0, 'topUp');
    await roundsAfter(0, 'pay');
    await roundsAfter(3_600_000, 'get');
    expect(await roundsAfter(5_000, 'pay')).toBe(1);
    await roundsAfter(3_600_000, 'get');
    expect(await roundsAfter(20_000, 'pay')).toBe(2);
  });
});
