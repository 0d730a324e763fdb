/** Slows down one member, a site or the whole deployment, including the registry. */
import {
  describeSlowdown,
  drawSlowdown,
  isSteady,
  type Slowdown,
  slowScopes,
} from '../slowdowns.ts';
import { access } from './clients.ts';
import { groupOf } from './faults.ts';
import { leaderOf, membersOf, needsOperator, slotsOf } from './members.ts';
import { type Run, Violation } from './run.ts';
import { runningMemberOf } from './sites.ts';

/** The members have this long to measure the slowdown, and to move the leadership. */
const adaptsWithinMs = 30_000;
const checkedMs = 30_000;

/** Returns a function that ends the slowdown. */
export function slowDown(run: Run, name: string, slowdown: Slowdown): () => void {
  const { fleet, random } = run;
  const group = groupOf(run, name);
  const slot = random.pick([leaderOf(group) ?? 1, ...slotsOf(group)]);
  const site = fleet.siteOf(group.tenant, slot);
  const scope = random.pick(slowScopes);
  run.log(`${describeSlowdown(slowdown)} (${scope}, ${group.tenant}/${slot})`);
  const end = fleet.slowdowns.add(slowdown, (place) => {
    if (scope === 'member') return place.tenant === group.tenant && place.slot === slot;
    return scope === 'all' || fleet.siteOf(place.tenant, place.slot) === site;
  });
  return () => {
    end();
    run.log('the slowdown ends');
  };
}

/** Once the members have adapted, every request succeeds and the term stops rising. */
export async function checkProgressWhileSlow(run: Run, name: string): Promise<void> {
  const { fleet } = run;
  const slowdown = drawSlowdown(run.random);
  const end = slowDown(run, name, slowdown);
  if (slowdown.kind === 'start') for (const group of fleet.groups.values()) group.evictIdle();
  const site = run.anyRouter();
  const termsWithLeader = new Set<number>();
  const recordLeader = () => {
    // Unlike `membersOf`, this wakes no member.
    for (const instance of groupOf(run, name).running) {
      const core = runningMemberOf(instance)?.core;
      if (core?.role === 'leader') termsWithLeader.add(core.term);
    }
  };
  const failuresDuring = async (ms: number) => {
    const failures: string[] = [];
    for (const until = fleet.world.now + ms; fleet.world.now < until; await fleet.sleep(1_000)) {
      const method = run.chance(0.5) ? 'PUT' : 'GET';
      const { outcome, text } = await access(run, name, method, { site, query: '?timeout=10s' });
      // These writes may cause the hash check that finds a value which a fault has changed.
      const isExcused =
        text.includes('data-corrupt') && needsOperator(run, groupOf(run, name).tenant);
      if (outcome !== 'ok' && !isExcused) failures.push(text);
      recordLeader();
    }
    return failures;
  };
  const term = () => Math.max(...membersOf(groupOf(run, name)).map((member) => member.term));
  await failuresDuring(adaptsWithinMs);
  const before = term();
  const failures = await failuresDuring(checkedMs);
  const terms = term() - before;
  recordLeader();
  const leaders = [...termsWithLeader].filter((each) => each > before).length;
  if (!isSteady(terms, leaders, failures.length))
    throw new Violation(
      `no progress while ${describeSlowdown(slowdown)}: ${terms} new terms, ${leaders} new leaders; ${failures.join('; ')}`,
    );
  end();
  run.events.add('progress while slow');
}
