/** Cases that the simulation's checks once misjudged. */
import { afterEach, expect, test, vi } from 'vitest';
import { restoreClock } from '../../support/real-clock.ts';
import { Acme } from '../fleet-members.ts';
import { Session } from './clients.ts';
import { hasSoundMajority, membersOf, recordHarm } from './members.ts';
import { Run } from './run.ts';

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
