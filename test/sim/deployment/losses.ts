/**
 * The histories of `--nodes`, in which nodes stay down and an operator has to act. Each checks the cluster while its
 * nodes are still down, and ends with all listed nodes running.
 */

import { nodeList, slotOfJoined, spareSlotsAt } from '../../../self-hosted/common/node-list.ts';
import { desiredVoters } from '../../../self-hosted/worker/control/voters.ts';
import {
  beginRebuild,
  finishRebuild,
} from '../../../self-hosted/worker/endpoints/rebuild/cluster.ts';
import { foundingSlots, informedSlotsMin } from '../../../src/common/protocol/limits.ts';
import { defaultTenant, systemTenant, type TenantId } from '../../../src/common/protocol/member.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { Bucket, Deployment, hour, minute } from '../disaster.ts';
import { recoverLaggingRegistry, restoreWithoutNode } from './bad-days.ts';
import { withTraffic } from './clients.ts';
import { checkBackedUpAgain } from './crowds.ts';
import { during, groupOf, members } from './faults.ts';
import { disturb, endOutage, growTo, prepare, stop, write } from './loss-steps.ts';
import { membersOf } from './members.ts';
import { addNode, discardNode, retireNode } from './nodes.ts';
import { act, pathOf } from './operations.ts';
import {
  checkBuiltInGroups,
  checkOnRunningNodes,
  copiesOf,
  defaultIdOf,
  voterNodes,
} from './placement.ts';
import { checkServes } from './recovery.ts';
import { type Choice, type Run, Violation } from './run.ts';

export const losses = {
  'repair while two nodes are down': { weight: 3, run: repair },
  'resize while a node is down': { weight: 3, run: resizeAroundNode },
  'recovery of a tenant': { weight: 3, run: recoverTenant },
  'purge of copies on lost nodes': { weight: 2, run: purgeLostCopies },
  'recovery of default': { weight: 1, run: recoverDefault },
  'node added while default is replaced': { weight: 2, run: addWhileReplacing },
  'restore of a lost deployment': {
    weight: 1,
    when: (run) => run.lostBackups !== null,
    run: restoreAll,
  },
  'rebuild from a minority': { weight: 3, run: rebuild },
  'purge of a forgotten member': { weight: 1, run: purgeForgottenMember },
  'restore while a node is down': { weight: 3, run: restoreWithoutNode },
  'recovery of a registry that lags': { weight: 2, run: recoverLaggingRegistry },
} satisfies Record<string, Choice>;

/** Consecutive seeds begin with each history in turn. */
export function firstLossOf(seed: number): [string, Choice] {
  const all = Object.entries(losses);
  return all[(seed - 1) % all.length] as [string, Choice];
}

export async function runLoss(run: Run, table: Readonly<Record<string, Choice>>): Promise<void> {
  await run.draw(table, 'acme');
  await run.finishBackground();
  await run.fleet.sleep(2 * hour);
  await checkBuiltInGroups(run);
  for (const name of run.names) await checkServes(run, name);
  const { json } = await run.insist('GET', '/v1/nodes');
  if (!json.redundant) throw new Violation(`the cluster is not redundant again: ${json.risk}`);
}

/** The node that the group would get next if all were up, which is the worst one to lose. */
function nextNodeOf(run: Run, id: string, presumedLost: readonly number[]): number {
  const { fleet } = run;
  const { voters = [] } = membersOf(fleet.group(id))[0] ?? {};
  const [env, status] = [fleet.vars as RouterEnv, { members: [] }];
  const slots = desiredVoters(
    env,
    id as TenantId,
    { voters },
    status,
    { target: 3 },
    { presumedLost },
  );
  return fleet.siteOf(id, slots.find((slot) => !voters.includes(slot)) as number);
}

/** A group changes its members only while enough founding slots can store where it goes. */
function canMove({ fleet }: Run, id: string): boolean {
  const reachable = foundingSlots.filter((slot) => !fleet.down.has(fleet.siteOf(id, slot)));
  return reachable.length >= informedSlotsMin;
}

async function repair(run: Run, name: string): Promise<void> {
  const { fleet, random } = run;
  await growTo(run, 5);
  const id = await prepare(run, name, 3);
  const lost = random.pick(membersOf(fleet.group(id))).place;
  stop(run, [fleet.siteOf(id, lost), nextNodeOf(run, id, [lost])]);
  disturb(run, name, 2 * minute);
  await withTraffic(
    run,
    name,
    write(run, name).then(() => fleet.sleep(2 * hour)),
  );
  await run.insist('GET', '/admin/tenants');
  for (const each of run.names) await checkServes(run, each);
  if (canMove(run, id)) checkOnRunningNodes(run, id, 3);
  await endOutage(run, name);
}

async function resizeAroundNode(run: Run, name: string): Promise<void> {
  const { fleet, random } = run;
  await growTo(run, 5);
  const [before = 0, size = 0] = random.pick([
    [5, 3],
    [5, 1],
    [3, 1],
    [1, 3],
  ]);
  const id = await prepare(run, name, before);
  const lowest = Math.min(...membersOf(fleet.group(id)).map(({ place }) => place));
  stop(run, [size > before ? nextNodeOf(run, id, []) : fleet.siteOf(id, lowest)]);
  await withTraffic(
    run,
    name,
    run.insist('PATCH', pathOf(name), { size }).then(({ status }) => {
      if (status === 200) checkOnRunningNodes(run, id, size);
    }),
  );
  await fleet.sleep(30 * minute);
  if (canMove(run, id)) checkOnRunningNodes(run, id, size);
  await endOutage(run, name);
}

/** Chooses the voters by hand, and loses those on the newest one or two nodes. Losing two takes a recovery. */
async function loseVoters(run: Run, name: string, count: number): Promise<string> {
  const { fleet, random } = run;
  await growTo(run, 5);
  const id = await prepare(run, name, 3);
  const group = groupOf(run, name);
  const doomed = fleet.sites.slice(-2);
  const { place } = random.pick(
    membersOf(group).filter(({ place }) => !doomed.includes(fleet.siteOf(id, place))),
  );
  // An earlier recovery may have left a stopped member in a node's first slot.
  const slotAt = (node: number) => {
    const own = membersOf(group).find(({ place }) => fleet.siteOf(id, place) === node)?.place;
    let slot = slotOfJoined(node);
    while (slot !== own && copiesOf(run, id).includes(slot)) slot = slotOfJoined(slot);
    return slot;
  };
  const setVoters = (nodes: readonly number[]) =>
    withTraffic(
      run,
      name,
      run.insist('PUT', `/t/${name}/v1/members`, { voters: [place, ...nodes.map(slotAt)] }),
    );
  await setVoters(doomed);
  await fleet.sleep(minute);
  await during(run, members(run, group, run.chance(0.5) ? [place] : [], 'peers'), async () => {
    await write(run, name);
    stop(run, doomed.slice(-count));
  });
  if (count > 1) await recover(run, name, id, place);
  await write(run, name);
  if (canMove(run, id)) {
    await setVoters(fleet.routers.filter((node) => node !== fleet.siteOf(id, place)).slice(0, 2));
    checkOnRunningNodes(run, id, 3);
  }
  return id;
}

async function recover(run: Run, name: string, id: string, place: number): Promise<void> {
  await run.finishBackground();
  const { groupId: group, revision } = run.fleet.group(id).status(place);
  run.ledger.allowLossAfter(id, revision);
  await run.insist('POST', `/t/${name}/v1/recover`, { place, group });
}

async function recoverTenant(run: Run, name: string): Promise<void> {
  await loseVoters(run, name, 2);
  await endOutage(run, name, !run.isLong || run.chance(0.7));
  await prepare(run, name, 3);
}

async function purgeLostCopies(run: Run, name: string): Promise<void> {
  const id = await loseVoters(run, name, run.isLong ? run.random.integer(1, 2) : 1);
  if (canMove(run, id)) await replaceWitnesses(run, name);
  await purgeAroundOutage(run, name, id);
}

/** A member is removed while its node is down. Then all who saw that leave, so no slot points to it. */
async function purgeForgottenMember(run: Run, name: string): Promise<void> {
  const { fleet } = run;
  const id = await prepare(run, name, 3);
  await growTo(run, fleet.sites.length + 1);
  const node = Math.max(...fleet.sites);
  const setVoters = (voters: readonly unknown[]) =>
    run.insist('PUT', `/t/${name}/v1/members`, { voters });
  const kept = membersOf(fleet.group(id))[0]?.voters ?? [];
  await setVoters([...kept, slotOfJoined(node)]);
  stop(run, [node]);
  await setVoters(kept);
  await replaceWitnesses(run, name);
  await purgeAroundOutage(run, name, id);
}

/** The new members start from a snapshot, so they never see the removal of a lost one. */
async function replaceWitnesses(run: Run, name: string): Promise<void> {
  for (let count = 0; count < 15; count += 1) await write(run, name);
  const voters = run.fleet.routers.slice(0, 3).map((node) => spareSlotsAt(node).at(-1));
  await run.insist('PUT', `/t/${name}/v1/members`, { voters });
  await run.fleet.sleep(minute);
}

/** `act` checks the stored rows if the purge reports success. */
async function purgeAroundOutage(run: Run, name: string, id: string): Promise<void> {
  const purge = () => act(run, name, 'free', 'DELETE', `${pathOf(name)}?purge=1`);
  if (run.isLong && run.chance(0.5)) await endOutage(run, name, true);
  await purge();
  await endOutage(run, name, !run.isLong || run.chance(0.5));
  await run.fleet.sleep(2 * hour);
  if (copiesOf(run, id).length > 0)
    throw new Violation(`a purge has left data in ${id}/${copiesOf(run, id)}`);
  await prepare(run, name, 3);
}

/** A node dies while it has no member of `default`, and still has to be removable. */
async function recoverDefault(run: Run, name: string): Promise<void> {
  const { fleet, random } = run;
  await prepare(run, name, 3);
  const id = defaultIdOf(run);
  const all = membersOf(fleet.group(id)).map(({ place }) => place);
  const survivor = random.pick(all);
  for (const slot of all) if (slot !== survivor) fleet.group(id).wipe(slot);
  await recover(run, defaultTenant, id, survivor);
  // Learners do not make it redundant either.
  for (const learners of [all.filter((slot) => slot !== survivor), []]) {
    await run.insist('PUT', '/v1/members', { voters: [survivor], learners });
    const { json, text } = await run.insist('GET', '/v1/nodes');
    if (json.redundant && voterNodes(run, id).length < 3)
      throw new Violation(`one node has the only voter of default: ${text}`);
  }
  await fleet.sleep(minute);
  stop(run, [random.pick(fleet.sites.filter((node) => node !== fleet.siteOf(id, survivor)))]);
  await endOutage(run, name, false);
}

/** One survivor may lag. Once the cluster has grown again, the node that rebuilt it fails too. */
async function rebuild(run: Run, name: string): Promise<void> {
  const { fleet, random } = run;
  await prepare(run, name, random.pick([3, 5]));
  const ids = [...fleet.groups.keys()].filter((id) => voterNodes(run, id).length > 0);
  const complete = fleet.sites.filter((node) =>
    ids.every((id) => voterNodes(run, id).includes(node)),
  );
  if (complete.length === 0) return;
  const survivors = [random.pick(complete), ...(fleet.sites.length > 3 ? [run.anyRouter()] : [])];
  const lost = fleet.sites.filter((node) => !survivors.includes(node));
  const [lagging, chosen] = [random.pick([0, ...survivors]), random.pick(survivors)];
  await during(
    run,
    (id, from, to) => id !== systemTenant && (from.site === lagging) !== (to.site === lagging),
    async () => {
      for (const each of run.names) await write(run, each);
      for (const node of lost) discardNode(run, node);
    },
  );
  for (const id of ids)
    run.ledger.allowLossAfter(
      id,
      Math.max(...membersOf(fleet.group(id)).map(({ revision }) => revision)),
    );
  const refusal = await fleet.inRouter(chosen, beginRebuild);
  if (refusal) throw new Violation(`the cluster cannot be rebuilt: ${refusal}`);
  const finish = () => Promise.race([fleet.inRouter(chosen, finishRebuild), fleet.sleep(hour)]);
  fleet.crashRouterLater(chosen, random.integer(0, 200));
  await finish();
  fleet.crashRouter(chosen);
  await finish();
  if (nodeList(fleet.vars)?.rebuiltBy) throw new Violation('a rebuild does not finish');
  for (const each of run.names) await checkServes(run, each);
  await growTo(run, 3);
  stop(run, [chosen]);
  for (const each of run.names) await checkServes(run, each);
  await endOutage(run, name);
}

async function addWhileReplacing(run: Run, name: string): Promise<void> {
  const { fleet, random } = run;
  const replace = () =>
    act(run, defaultTenant, 'take', 'POST', `${pathOf(defaultTenant)}/replace`, {});
  const soon = () => fleet.sleep(random.integer(0, 100) * fleet.layout.distanceMs);
  if (!run.isLong || run.chance(0.3)) return addNode(run, replace);
  disturb(run, name, 100 * fleet.layout.distanceMs);
  await Promise.all([soon().then(replace), soon().then(() => addNode(run, soon))]);
}

const erasedIds = ['listed', 'unlisted'];

/** Call it before the run begins, because each fleet takes over the clock. The ledger does not follow these tenants. */
export async function loseDeployment(): Promise<Deployment> {
  const lost = new Deployment(new Bucket(), {});
  for (const [name, size] of [
    ['large', 5],
    ['former', 1],
    ['erased', 1],
    ['listed', 1],
  ] as const) {
    await lost.must('PUT', pathOf(name), { size });
    await lost.must('PUT', `/t/${name}/v1/kv/k`, 1);
  }
  await lost.backUp();
  // The registry's later backups are lost, so only a marker shows that this customer existed.
  const registry = lost.bucket.names('_registry');
  await lost.must('PUT', pathOf('unlisted'), {});
  await lost.must('PUT', '/t/unlisted/v1/kv/k', 1);
  await lost.must('POST', '/admin/backups');
  await lost.world.pass(minute);
  for (const id of erasedIds) await lost.must('POST', '/admin/erasures', { id });
  await lost.must('DELETE', `${pathOf('erased')}?purge=1`);
  for (const file of lost.bucket.names('_registry'))
    if (!registry.includes(file)) lost.bucket.objects.delete(file);
  return lost;
}

/** The cluster has replaced a node. The name `former` is in use, and passes to a new customer between two runs. */
async function restoreAll(run: Run): Promise<void> {
  const { fleet, random } = run;
  for (const [file, data] of run.lostBackups?.objects ?? []) fleet.bucket.objects.set(file, data);
  run.lostBackups = null;
  await addNode(run).then(() => fleet.sleep(minute));
  await retireNode(run, random.pick(fleet.sites));
  const restore = async (options: { revive?: string[] } = {}) => {
    await run.insist('POST', '/admin/restore', options);
    await fleet.sleep(30 * minute);
    // Any write would keep a later run from restoring the other names.
    await checkBackedUpAgain(run, ['large', 'former', ...(options.revive ?? [])]);
    return (await run.insist('GET', '/admin/restore')).json;
  };
  await run.insist('PUT', pathOf('former'), {});
  await run.insist('PUT', '/t/former/v1/kv/k', 2);
  if (run.chance(0.7)) await restore();
  await run.insist('DELETE', `${pathOf('former')}?purge=1`);
  await run.insist('PUT', pathOf('former'), {});
  const report = await restore();
  const { status, text } = await run.insist('GET', '/t/former/v1/kv/k');
  if (status !== 404) throw new Violation(`a restore has revived a purged tenant: ${text}`);
  if (report.state !== 'done' || report.incomplete)
    throw new Violation(`a restore is incomplete: ${JSON.stringify(report.items)}`);
  checkOnRunningNodes(run, 'large', Math.min(5, fleet.sites.length));
  const erased = await run.send('GET', pathOf('erased'));
  if (erased.status !== 404)
    throw new Violation(
      `a restore has revived a tenant that was purged after its backup: ${erased.text}`,
    );
  for (const id of erasedIds) await repeatErasure(run, id);
  await restore({ revive: ['erased'] });
  const revived = await run.insist('GET', '/t/erased/v1/kv/k');
  if (revived.status !== 200) throw new Violation(`a tenant cannot be revived: ${revived.text}`);
  for (const id of erasedIds) await repeatErasure(run, id);
  for (const name of ['large', 'former', 'erased', ...erasedIds])
    await run.insist('DELETE', `${pathOf(name)}?purge=1`);
}

/** A new customer has the name of an erased one, whose ID was that name. */
async function repeatErasure(run: Run, name: string): Promise<void> {
  const { json } = await run.insist('PUT', pathOf(name), {});
  if ((json.origin ?? json).id === name)
    throw new Violation(`an ID that the backups know has reached a second customer: ${name}`);
  await run.insist('PUT', `/t/${name}/v1/kv/k`, 2);
  await run.insist('POST', '/admin/erasures', { id: name });
  await run.fleet.sleep(5 * minute);
  const { status, text } = await run.insist('GET', `/t/${name}/v1/kv/k`);
  if (status !== 200) throw new Violation(`a repeated erasure has hit another customer: ${text}`);
}
