/** Cases that the simulation's checks once misjudged. */
import { afterEach, expect, test, vi } from 'vitest';
import { RestoredName } from '../../../src/control/tenants/restored-name.ts';
import { restoreClock } from '../../support/real-clock.ts';
import { makeUnreadable } from '../damage.ts';
import { Acme } from '../fleet-members.ts';
import { Session } from './clients.ts';
import { hasSoundMajority, membersOf, recordHarm } from './members.ts';
import { copiesOf } from './placement.ts';
import { Run } from './run.ts';
import { checkProgressWhileSlow } from './slowness.ts';

afterEach(restoreClock);

test.each([
  [3, true],
  [1, false],
])('a member that was cut off does not define the majority (size %i)', async (size, isSound) => {
  const acme = await Acme.create({ size: 3 });
  const { group } = acme;
  await acme.pass(1_000);
  acme.down.add(2);
  await acme.patch({ size });
  await acme.pass(5_000);
  const run = { harmed: new Map() };
  recordHarm(run, group, 1);
  group.wipe(1);
  expect(membersOf(group)[0]?.voters).toEqual([1, 2, 3]);
  expect(hasSoundMajority(run, group)).toBe(isSound);
});

test('the ledger has a write whose response arrives after its client has given up', async () => {
  const run = new Run(1, { nodes: 0 }, () => {});
  const { fleet, ledger } = run;
  vi.spyOn(performance, 'now').mockImplementation(() => Date.now());
  vi.spyOn(fleet, 'serve').mockImplementation(() =>
    fleet.sleep(10_000).then(() => Response.json({})),
  );
  await fleet.world.settle(new Session(run, 'acme').call(1, 'a', '7'));
  expect(ledger.accesses).toEqual([]);
  await fleet.world.settle(run.finishBackground());
  expect(ledger.accesses[0]).toMatchObject({ key: 'a', written: '7', outcome: 'ok' });
});

test('a refused restore is a copy only until its rows are deleted', { tags: 'long' }, async () => {
  const run = new Run(1, { nodes: 0, vars: { MEMBERS: '1' } }, () => {});
  const { fleet } = run;
  const path = '/admin/tenants/acme';
  const withCopies = () => [...fleet.groups.keys()].filter((id) => copiesOf(run, id).length > 0);
  await fleet.world.settle(run.insist('PUT', path, {}));
  await fleet.world.settle(run.insist('PUT', '/t/acme/v1/kv/a', 1));
  await fleet.world.settle(run.insist('POST', '/admin/backups').then(() => fleet.sleep(60_000)));
  const [backup] = fleet.bucket.names('acme/');
  const before = withCopies();
  let during: string[] = [];
  vi.spyOn(RestoredName.prototype, 'beforeBirth').mockImplementationOnce(async function (
    this: RestoredName,
  ) {
    during = withCopies();
    await run.insist('PATCH', path, { labels: { plan: 'paid' } });
    return this.beforeBirth();
  });
  const { status, route } = await fleet.world.settle(
    run.send('POST', `${path}/restore`, { backup, replace: true }),
  );
  expect(status).toBe(409);
  expect(before).toContain('acme');
  expect(during).toEqual([...before, route.restored]);
  expect(withCopies()).toEqual(before);
});

test('CORRUPT excuses failed writes only if a fault has changed a value', {
  tags: 'long',
}, async () => {
  const run = new Run(1, { nodes: 0, vars: { MEMBERS: '1' } }, () => {});
  const { world } = run.fleet;
  const alarm = { action: 'ACTIVATE', alarm: 'CORRUPT', memberID: '1' };
  await world.settle(run.insist('PUT', '/admin/tenants/acme', {}));
  await world.settle(run.insist('POST', '/t/acme/v3/maintenance/alarm', alarm));
  const check = () => world.settle(checkProgressWhileSlow(run, 'acme'));
  run.falsified.add('acme');
  await check();
  run.falsified.clear();
  await expect(check()).rejects.toThrow(/no progress.*data-corrupt/);
});

test('a purged group is sound only while its slots are readable', { tags: 'long' }, async () => {
  const run = new Run(1, { nodes: 0, vars: { MEMBERS: '1' } }, () => {});
  const { world } = run.fleet;
  await world.settle(run.insist('PUT', '/admin/tenants/acme', {}));
  await world.settle(run.insist('DELETE', '/admin/tenants/acme?purge=1'));
  const group = run.fleet.group('acme');
  expect(hasSoundMajority(run, group)).toBe(true);
  recordHarm(run, group, 1);
  makeUnreadable(group, 1, 'sqlite_master');
  expect(hasSoundMajority(run, group)).toBe(false);
});
