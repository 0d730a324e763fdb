/** The histories of `--nodes` in which an operator restores or recovers while something is still broken. */

import { ownerOf } from '../../../src/backup/saved.ts';
import { defaultTenant, systemTenant } from '../../../src/common/protocol/member.ts';
import { minute } from '../disaster.ts';
import { putOp } from '../support.ts';
import { withTraffic } from './clients.ts';
import { startNode } from './faults.ts';
import type { Action } from './ledger.ts';
import { disturb, endOutage, prepare, stop, write } from './loss-steps.ts';
import { membersOf } from './members.ts';
import { act, pathOf } from './operations.ts';
import { checkOnRunningNodes } from './placement.ts';
import { checkServes } from './recovery.ts';
import { type Run, Violation } from './run.ts';

/** Each of these gives the name to a new group. They must succeed at the first attempt. The last two delete the tenant first. */
function waysToRenew(run: Run, name: string, backup: string): (() => Promise<Action>)[] {
  const take = (path: string, body: Record<string, unknown>) =>
    act(run, name, 'take', 'POST', path, body);
  const free = () => act(run, name, 'free', 'DELETE', pathOf(name));
  return [
    () => take(`${pathOf(name)}/restore`, { backup, replace: true, other_origin: true }),
    () => take(`${pathOf(name)}/replace`, {}),
    () => free().then(() => take(`${pathOf(name)}/restore`, { backup })),
    () => free().then(() => take(`${pathOf(defaultTenant)}/clone`, { as: name })),
  ];
}

export async function restoreWithoutNode(run: Run, name: string): Promise<void> {
  const { fleet, ledger, random } = run;
  const ids = [await prepare(run, name, 3)];
  await run.insist('POST', '/admin/backups');
  await fleet.sleep(5 * minute);
  const backup = fleet.bucket.names('').findLast((file) => ownerOf(file)?.id === ids[0]) as string;
  const node = run.anyRouter();
  stop(run, [node]);
  await fleet.sleep(minute);
  const ways = waysToRenew(run, name, backup);
  for (const renew of run.isLong ? [random.pick(ways), random.pick(ways)] : ways) {
    const renewing = renew();
    await withTraffic(run, name, renewing);
    await run.finishBackground();
    const { outcome, text } = await renewing;
    const { holder } = ledger.current(name);
    if (outcome !== 'ok' || holder === null || ids.includes(holder))
      throw new Violation(`a tenant gets no new group while one node is down: ${text}`);
    ids.push(holder);
    // A router that found the name free may return 404 for 2 more seconds (docs/operate/tenants.md).
    if (ways.indexOf(renew) >= 2) await fleet.sleep(2_000);
    await checkServes(run, name);
  }
  disturb(run, name, minute);
  if (!run.isLong || run.chance(0.7)) {
    await startNode(run, node);
    // No router would send this, but it makes slot 1 create a group if anything can.
    for (const id of ids.slice(1))
      if (fleet.siteOf(id, 1) === node && !fleet.group(id).status(1).born)
        await fleet.group(id).request(1, putOp('stray', '1'), { groupSize: 1 });
  }
  await endOutage(run, name, false);
  await write(run, name);
  await run.finishBackground();
  await fleet.sleep(30 * minute);
  for (const id of ids) {
    const groups = new Set(membersOf(fleet.group(id)).map(({ groupId }) => groupId));
    if (groups.size > 1) throw new Violation(`${id} has the groups ${[...groups]}`);
  }
  const { holder, record } = ledger.current(name);
  checkOnRunningNodes(
    run,
    holder as string,
    Math.min(record?.tenant.size ?? 0, fleet.sites.length),
  );
}

/**
 * The registry is recovered from a member that has only the first entries of an undeletion and a replacement. The
 * ledger does not follow these tenants, because it takes every change of the registry as final.
 */
export async function recoverLaggingRegistry(run: Run): Promise<void> {
  const { fleet, random } = run;
  const [undone, swapped] = ['undone', 'swapped'].map((name) => name + run.uniqueNumber()) as [
    string,
    string,
  ];
  const put = (name: string, value: number) => run.insist('PUT', `/t/${name}/v1/kv/k`, value);
  for (const name of [undone, swapped])
    await run.insist('PUT', pathOf(name), {}).then(() => put(name, 1));
  const { id } = (await run.insist('GET', pathOf(undone))).json;
  let successor = '';
  const changes = [
    async () => {
      await run.insist('DELETE', pathOf(undone));
      await run.insist('POST', `${pathOf(undone)}/undelete`, { id });
      await put(undone, 2);
    },
    async () => {
      successor = (await run.insist('POST', `${pathOf(swapped)}/replace`, {})).json.id;
      await put(swapped, 2);
    },
  ];
  if (run.isLong && run.chance(0.5)) changes.reverse();
  await loseRegistryEntries(run, run.isLong ? random.integer(0, 6) : 1, async () => {
    for (const change of changes) await change();
  });

  await fleet.sleep(10 * minute);
  if (membersOf(fleet.group(id)).some(({ isDeleted }) => isDeleted))
    throw new Violation(`the recovered registry has deleted ${undone} again`);
  const holder = await run.insist('GET', pathOf(swapped));
  if (holder.json.id !== successor)
    throw new Violation(`the recovered registry has not found ${successor}: ${holder.text}`);
  const jobs = JSON.stringify((await run.insist('GET', '/admin/jobs')).json);
  if (jobs.includes('undelete or purge it'))
    await run.insist('POST', `${pathOf(undone)}/undelete`, { id });
  for (const name of [undone, swapped]) {
    const { json, text } = await run.insist('GET', `/t/${name}/v1/kv/k`);
    if (json.value !== '2')
      throw new Violation(`a recovery of the registry has lost a write: ${text}`);
    await run.insist('DELETE', `${pathOf(name)}?purge=1`);
  }
}

/** Only the first `kept` entries of `work` reach the survivor, and then the other members lose their data. */
export async function loseRegistryEntries(run: Run, kept: number, work: () => Promise<void>) {
  const { fleet, random } = run;
  await run.finishBackground();
  await fleet.sleep(5 * minute);
  await run.insist('GET', '/admin/tenants');
  await fleet.sleep(1_000);
  const registry = fleet.group(systemTenant);
  const all = membersOf(registry);
  const voters = all.map(({ place }) => place);
  const { place, groupId, lastIndex } = random.pick(all.filter(({ role }) => role !== 'leader'));
  const lag = {
    how: 'refuse',
    affects: (id: string, from: { slot: number }, to: { slot: number }) =>
      id === systemTenant &&
      [from.slot, to.slot].includes(place) &&
      registry.status(place).lastIndex >= lastIndex + kept,
  } as const;
  fleet.blocks.add(lag);
  await work();
  await fleet.sleep(2_000);
  for (const slot of voters) if (slot !== place) registry.wipe(slot);
  fleet.blocks.delete(lag);
  await run.insist('POST', `/t/${systemTenant}/v1/recover`, { place, group: groupId });
  await run.insist('PUT', `/t/${systemTenant}/v1/members`, { voters });
}
