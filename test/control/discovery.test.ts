// @module-tag long
/** A round of backups includes the implicit tenants that the registry has not heard of. */
import { afterEach, expect } from 'vitest';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { commit, implicitKey } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { hour, minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import { type Operator, scenario } from './operator.ts';

afterEach(restoreClock);

async function implicitNames(run: Operator): Promise<string[]> {
  const { items } = await run.ok('GET', '/admin/tenants?include=implicit');
  return items.map(({ name }: { name: string }) => name);
}

scenario('a scheduled round saves a tenant whose report is missing', 3, async (run) => {
  await run.ok('POST', '/admin/backups');
  await run.fleet.sleep(minute);
  await run.create('acme');
  await run.send('GET', '/t/only-read/v1/kv/k');
  await run.fleet.sleep(minute);
  await run.fleet.inRouter(1, (env) =>
    commit(
      { env, deadline: startDeadline(minute, steadyMs()) },
      { unchanged: [], put: [], drop: [implicitKey('acme')] },
    ),
  );
  expect([await implicitNames(run), run.fleet.bucket.names('acme/')]).toEqual([[], []]);

  await run.fleet.sleep(24 * hour);
  expect(await implicitNames(run)).toEqual(['acme']);
  expect(run.fleet.bucket.names('acme/')).toHaveLength(1);
});
