/**
 * An operator's work is a sequence of episodes. Most are one operation among random faults. The others combine a
 * fault with the operations that it is most likely to break, which independent draws would rarely do.
 */
import { isReplicaSlot } from '../../../src/common/placement/location-hints.ts';
import { revisionsPerHashCheck } from '../damage.ts';
import { access, ensureToken, hurry, Session, throughEveryRouter, withTraffic } from './clients.ts';
import {
  canaryKey,
  changeCanary,
  during,
  faults,
  groupOf,
  mayDamage,
  members,
  wholeGroup,
} from './faults.ts';
import { leaderOf, slotsOf } from './members.ts';
import {
  exists,
  hasRecord,
  hasRegions,
  operations,
  patch,
  resize,
  takingName,
} from './operations.ts';
import { withWaitingLock } from './protocols.ts';
import type { Choice, Run } from './run.ts';

export const combinations = {
  'replacement under load': { weight: 1, when: exists, run: replaceUnderLoad },
  'name reused during an outage': { weight: 2, when: hasRecord, run: reuseName },
  'name reused behind stale replicas': { weight: 2, when: hasRegions, run: outdateReplicas },
  'deletion during a shrink': { weight: 1, when: hasRecord, run: deleteWhileShrinking },
  'wrong value': {
    weight: 2,
    when: (run, name) => exists(run, name) && mayDamage(run, name),
    run: spreadWrongValue,
  },
  'short deadlines during an election': { weight: 1, when: exists, run: hurryElection },
} satisfies Record<string, Choice>;

const episodes = {
  'one operation': {
    weight: 14,
    run: (run, name) => withTraffic(run, name, run.draw(operations, name)),
  },
  'two operations at once': { weight: 3, run: race },
  ...combinations,
} satisfies Record<string, Choice>;

export async function runEpisode(run: Run, name: string): Promise<void> {
  const { fleet, random } = run;
  if (run.chance(0.8)) await ensureToken(run, name);
  const session = new Session(run, name);
  const hasSession = run.chance(0.3);
  if (hasSession) await session.writeAndRead();
  for (let count = random.pick([0, 0, 1, 1, 2, 3]); count > 0; count -= 1)
    run.inBackground(someRoundTrips(run).then(() => run.draw(faults, name)));
  const episode = () => run.draw(episodes, name);
  await (run.usesAllProtocols && run.chance(0.15)
    ? withWaitingLock(run, name, episode)
    : episode());
  if (hasSession) for (const site of fleet.routers) await session.call(site, 'a');
  if (run.chance(0.6)) await throughEveryRouter(run, name);
  // The next episode may begin before or after a job finishes an interrupted operation.
  await fleet.sleep(random.pick([10, 1_000, 10_000, 100_000]));
}

function someRoundTrips({ fleet, random }: Run): Promise<void> {
  return fleet.sleep(random.integer(0, random.pick([4, 30, 80])) * fleet.layout.distanceMs);
}

function race(run: Run, name: string): Promise<void> {
  const second = someRoundTrips(run).then(() => run.draw(operations, name));
  return withTraffic(run, name, Promise.all([run.draw(operations, name), second]));
}

/** Consecutive seeds begin with each combination in turn. */
export function openingsOf(seed: number): [string, Choice][] {
  const all = Object.entries(combinations);
  return [0, 1].map((at) => all[(2 * seed + at) % all.length] as [string, Choice]);
}

async function replaceUnderLoad(run: Run, name: string): Promise<void> {
  const { fleet, ledger } = run;
  await ensureToken(run, name);
  const token = ledger.tokens.findLast((candidate) => candidate.name === name);
  const done = run.draw(takingName, name).then(() => true);
  for (
    let left = 20;
    left > 0 && !(await Promise.race([done, fleet.sleep(2 * fleet.layout.distanceMs)]));
  ) {
    if (!ledger.current(name).record?.replacement) continue;
    left -= 1;
    run.inBackground(access(run, name, run.chance(0.5) ? 'PUT' : 'GET', { token }));
  }
  await done;
}

async function reuseName(run: Run, name: string): Promise<void> {
  const writeEverywhere = () =>
    Promise.all(run.fleet.routers.map((site) => access(run, name, 'PUT', { site })));
  await writeEverywhere();
  const isTakenMeanwhile = run.chance(0.5);
  await during(run, wholeGroup(run, groupOf(run, name)), async () => {
    await operations.delete.run(run, name);
    if (isTakenMeanwhile) await passName(run, name);
  });
  if (!exists(run, name)) await passName(run, name);
  await writeEverywhere();
}

/** Prefers an empty tenant, which has neither the ID nor the revisions of an earlier one. */
function passName(run: Run, name: string): Promise<void> {
  const { create, replace } = takingName;
  return run.draw(run.chance(0.7) ? { create, replace } : takingName, name);
}

async function outdateReplicas(run: Run, name: string): Promise<void> {
  await patch(run, name, { replicas: ['oc', 'apac'] });
  await run.fleet.sleep(5_000);
  const session = new Session(run, name);
  await session.writeAndRead();
  await session.writeAndRead();
  const group = groupOf(run, name);
  await during(
    run,
    members(run, group, slotsOf(group).filter(isReplicaSlot), 'peers'),
    async () => {
      if (run.chance(0.5)) await operations.delete.run(run, name);
      await passName(run, name);
      await new Session(run, name).writeAndRead(run.fleet.routers[0]);
      await session.writeAndRead();
    },
  );
}

async function deleteWhileShrinking(run: Run, name: string): Promise<void> {
  const shrinking = resize(run, name, 1);
  await someRoundTrips(run);
  await withTraffic(run, name, Promise.all([shrinking, operations.delete.run(run, name)]));
  await run.draw(takingName, name);
}

/** Changes a value, usually in the leader, and lets new members copy it before the next hash check. */
async function spreadWrongValue(run: Run, name: string): Promise<void> {
  const { fleet, random } = run;
  const write = async (count: number) => {
    while (count-- > 0 && (await access(run, name, 'PUT')).status !== 500);
  };
  // Among three voters, one copy of the leader makes a majority.
  if (run.ledger.current(name).record?.tenant.size !== 3 && run.chance(0.8))
    await resize(run, name, 3).then(() => fleet.sleep(10_000));
  await run.send('PUT', `/t/${name}/v1/kv/${canaryKey}`, 0);
  await write(4);
  const group = groupOf(run, name);
  const leader = leaderOf(group) ?? 1;
  const others = slotsOf(group).filter((slot) => slot !== leader);
  if (
    others.length === 0 ||
    !changeCanary(run, group, run.chance(0.9) ? leader : random.pick(others))
  )
    return;
  if (fleet.vars.REPLACE_AFTER !== 'off' && fleet.layout.nodes !== 3 && run.chance(0.4))
    await during(run, members(run, group, [random.pick(others)], 'everyone'), () =>
      write(2).then(() => fleet.sleep(180_000)),
    );
  else if (others.some((slot) => !isReplicaSlot(slot)))
    await resize(run, name, 5).then(() => fleet.sleep(10_000));
  await write(revisionsPerHashCheck);
}

function hurryElection(run: Run, name: string): Promise<void> {
  const group = groupOf(run, name);
  const site = run.anyRouter();
  return during(run, members(run, group, [leaderOf(group) ?? 1], 'everyone'), () =>
    Promise.all([hurry(run, name, site, 30), access(run, name, 'PUT', { site })]),
  );
}
