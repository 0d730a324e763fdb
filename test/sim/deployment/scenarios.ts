/**
 * Histories that are too long for random draws to produce. A scenario chooses the layout and runs first. In a long
 * seed, the ordinary episodes follow.
 */
import { defaultTenant, systemTenant } from '../../../src/common/protocol/member.ts';
import { type Deployment, hour, minute } from '../disaster.ts';
import { access, ensureToken, keys } from './clients.ts';
import { loseCrowd, recoverCrowd } from './crowds.ts';
import { during, groupOf, stopNode, wholeGroup } from './faults.ts';
import { leaderOf } from './members.ts';
import { addNode, requestRemoval, retireNode } from './nodes.ts';
import { act, operations, pathOf } from './operations.ts';
import { checkBackups } from './recovery.ts';
import type { Run, Setup } from './run.ts';

interface Scenario extends Setup {
  /** Creates the deployment whose backups the run finds. */
  lose?(): Promise<Deployment>;
  run(run: Run): Promise<void>;
}

const name = 'acme';
const unregistered = { names: [name, defaultTenant], vars: { OPEN_TENANTS: 'true' } };

export const scenarios = {
  'all nodes replaced behind a stale router': { nodes: 3, run: outliveNodes },
  'tenants opened after a creation in the EU': {
    nodes: 0,
    vars: { OPEN_TENANTS: 'false' },
    run: openTenants,
  },
  'last writes during a registry outage': {
    ...unregistered,
    // Rarer rounds query the members, which would make up for a missing report.
    vars: { ...unregistered.vars, BACKUP_EVERY: '1h' },
    run: writeDuringOutage,
  },
  'removal of the only node of an implicit tenant': {
    ...unregistered,
    nodes: 3,
    vars: { ...unregistered.vars, MEMBERS: '1' },
    run: removeOnlyNode,
  },
  'recovery of many tenants': {
    nodes: 0,
    vars: { OPEN_TENANTS: 'true', MEMBERS: '3' },
    lose: loseCrowd,
    run: recoverCrowd,
  },
} satisfies Record<string, Scenario>;

/** From seed 100 on, the seeds 20n + 1 to 20n + 5 begin with the scenarios in turn. */
export function scenarioOf(seed: number): [string, Scenario] | undefined {
  return seed >= 100 ? Object.entries(scenarios)[(seed % 20) - 1] : undefined;
}

/** The second pass reaches the tenant through routers that have refused a request to learn its ID. */
async function useEveryRouter(run: Run, sites = run.fleet.routers): Promise<void> {
  for (const method of ['GET', 'PUT', 'GET'] as const)
    for (const site of sites) await access(run, name, method, { site });
}

/** A new node caches the tenant's ID, and gets no request for it until the ID and all other nodes are gone. */
async function outliveNodes(run: Run): Promise<void> {
  const { fleet, ledger } = run;
  const original = fleet.sites;
  const site = run.anyRouter();
  const createAgain = async () => {
    if (ledger.current(name).record)
      await act(run, name, 'free', 'DELETE', `${pathOf(name)}?purge=1`, undefined, site);
    await act(run, name, 'take', 'PUT', pathOf(name), {}, site);
    await useEveryRouter(run, [site]);
  };
  // Only the first tenant of a name has the name as its ID.
  for (let count = run.random.pick([2, 2, 2, 1]); count > 0; count -= 1) await createAgain();
  await addNode(run);
  const survivor = Math.max(...fleet.sites);
  await fleet.sleep(minute);
  await ensureToken(run, name);
  await useEveryRouter(run);
  await createAgain();
  const replaceAll = async () => {
    for (const [at, node] of original.entries()) {
      await retireNode(run, node);
      if (at < original.length - 1) await addNode(run);
      await fleet.sleep(minute);
    }
    await access(run, name, 'PUT', { site: survivor });
  };
  await fleet.withStaleList(survivor, replaceAll);
  await useEveryRouter(run);
  for (const token of ledger.tokens) await access(run, name, 'PUT', { token });
}

async function openTenants(run: Run): Promise<void> {
  await act(run, name, 'take', 'PUT', pathOf(name), { jurisdiction: 'eu' });
  for (const other of run.names)
    if (other !== name && other !== defaultTenant) await operations.create.run(run, other);
  await ensureToken(run, name);
  await useEveryRouter(run);
  await operations.redeploy.run(run);
  await useEveryRouter(run);
}

/** The tenants are idle afterwards, so no later request makes up for a lost report. */
async function writeDuringOutage(run: Run): Promise<void> {
  const { fleet, names } = run;
  if (run.chance(0.3)) await operations.create.run(run, name);
  const write = () => Promise.all(names.map((each) => access(run, each, 'PUT')));
  await run.send('GET', '/admin/backups/status');
  await write();
  // A tenant is backed up unconditionally until a round begins two hours after its report.
  await fleet.sleep(4 * hour);
  await during(run, wholeGroup(run, fleet.group(systemTenant)), async () => {
    await write();
    await fleet.sleep(run.random.pick([2, 20]) * minute);
    for (const group of fleet.groups.values()) group.evictIdle();
  });
  await fleet.sleep(2 * hour);
  checkBackups(run);
}

/** The cluster has to refuse, because the node would take acknowledged writes with it. */
async function removeOnlyNode(run: Run): Promise<void> {
  const { fleet } = run;
  for (const key of keys) await access(run, name, 'PUT', { key });
  await fleet.sleep(5 * minute);
  const node = fleet.siteOf(name, leaderOf(groupOf(run, name)) ?? 1);
  run.log(`node ${node} stops`);
  stopNode(run, node);
  await fleet.sleep(minute);
  for (let count = 0; count < 2; count += 1) await requestRemoval(run, node);
  stopNode(run, node);
  if (fleet.sites.includes(node)) fleet.down.delete(node);
  await fleet.sleep(minute);
  await useEveryRouter(run);
}
