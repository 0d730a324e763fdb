// @module-tag long
/** The registry is recovered from a member whose record of a tenant is still `creating`. */
import { afterEach, expect } from 'vitest';
import { membersOf } from '../sim/deployment/members.ts';
import { minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import { type Operator, scenario } from './operator.ts';

afterEach(restoreClock);

const path = '/admin/tenants/acme';
const setup = { nodes: 0, vars: { MEMBERS: '3', REPLACE_AFTER: 'off' } };

/** The registry loses the end of the creation, and whatever `change` does afterwards. */
async function loseChange(run: Operator, adopt: boolean, change: () => Promise<unknown>) {
  const { fleet } = run;
  if (adopt) await run.create('acme');
  await fleet.sleep(5 * minute);
  await run.interruptCreation('acme', { adopt });
  await fleet.sleep(1_000);
  const registry = fleet.group('_system');
  const members = membersOf(registry);
  const voters = members.map(({ place }) => place);
  const { place, groupId } = members.find(({ role }) => role !== 'leader') ?? {};
  fleet.blocks.add({
    how: 'refuse',
    affects: (id, ...ends) => id === '_system' && ends.some(({ slot }) => slot === place),
  });
  await run.ok('PUT', path, {});
  await change();
  const statesBefore = run.ledger.statesOf('acme').length;
  for (const slot of voters) if (slot !== place) registry.wipe(slot);
  fleet.blocks.clear();
  await run.insist('POST', '/t/_system/v1/recover', { place, group: groupId });
  await run.insist('PUT', '/t/_system/v1/members', { voters });
  expect(run.ledger.statesOf('acme')[statesBefore]?.record?.tenant.state).toBe('creating');
  await fleet.sleep(30 * minute);
}

async function failures(run: Operator): Promise<string[]> {
  const { items } = await run.ok('GET', '/admin/jobs?failing=1');
  return items.map(({ error }: { error: string }) => error);
}

for (const adopt of [true, false]) {
  const title = adopt ? 'an adoption' : 'a creation';

  scenario(`${title} is finished again`, setup, async (run) => {
    await loseChange(run, adopt, () => run.ok('PUT', '/t/acme/v1/kv/k', 7));
    expect(await run.ok('GET', path)).toMatchObject({ state: 'active', id: 'acme' });
    expect((await run.ok('GET', '/t/acme/v1/kv/k')).value).toBe('7');
    expect(await failures(run)).toEqual([]);
  });

  // A replaced tenant that is empty is purged at once.
  for (const hasData of adopt ? [true] : [true, false])
    scenario(
      `a replacement after ${title} is recorded again (data: ${hasData})`,
      setup,
      async (run) => {
        let id = '';
        await loseChange(run, adopt, async () => {
          if (hasData) await run.create('acme');
          ({ id } = await run.ok('POST', `${path}/replace`, {}));
        });
        expect(await run.ok('GET', path)).toMatchObject({ state: 'active', id });
        await run.ok('PATCH', path, { quota_bytes: 9_000_000 });
        // A restarted router first tries the replaced group, which must still be closed.
        run.fleet.crashRouter(1);
        await run.send('PUT', '/t/acme/v1/kv/k', 11, { site: 1 });
        for (const site of run.fleet.routers) {
          const get = () => run.send('GET', '/t/acme/v1/kv/k', undefined, { site });
          // A router that has cached the old ID may refuse its first request.
          const { json, route } = await get().then(get);
          expect([json.value, route.last]).toEqual(['11', id]);
        }
        expect(await failures(run)).toEqual([]);
      },
    );

  scenario(`a deletion after ${title} is reported until it is repeated`, setup, async (run) => {
    await loseChange(run, adopt, () => run.ok('DELETE', path));
    expect(await failures(run)).toEqual([expect.stringContaining('has lost the deletion of acme')]);
    await run.send('PATCH', path, { quota_bytes: 9_000_000 });
    expect((await run.send('PUT', '/t/acme/v1/kv/k', 11)).outcome).toBe('failed');
    await run.ok('DELETE', path);
    await run.fleet.sleep(120 * minute);
    expect(await failures(run)).toEqual([]);
  });
}
