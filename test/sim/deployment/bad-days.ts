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

const quotaBytes = 50_000_000;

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
  const backup = fleet.bucket
    .names('')
    .findLast((file) => ownerOf(file)?.id === ids[0] && file.endsWith('.snapshot')) as string;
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
 * The registry is recovered from a member that has only the first entries of an undeletion, a replacement and a sign-up. The
 * ledger does not follow these tenants, because it takes every change of the registry as final.
 */
export async function recoverLaggingRegistry(run: Run): Promise<void> {
  const { fleet, random } = run;
  const [undone, swapped, reused] = ['undone', 'swapped', 'reused'].map(
    (name) => name + run.uniqueNumber(),
  ) as [string, string, string];
  const put = (name: string, value: number) => run.insist('PUT', `/t/${name}/v1/kv/k`, value);
  for (const name of [undone, swapped])
    await run.insist('PUT', pathOf(name), {}).then(() => put(name, 1));
  const { id } = (await run.insist('GET', pathOf(undone))).json;
  // The name's next tenant gets a generated ID, which only its record leads to.
  await run.insist('PUT', pathOf(reused), {});
  await run.insist('DELETE', `${pathOf(reused)}?purge=1`);
  let [successor, signedUp] = ['', ''];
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
    async () => {
      signedUp = (await run.insist('PUT', pathOf(reused), {})).json.id;
      await run.insist('PATCH', pathOf(reused), { quota_bytes: quotaBytes });
      await put(reused, 2);
    },
  ];
  if (run.isLong) changes.push(...changes.splice(0, random.integer(0, 2)));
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
  const found = await run.insist('GET', pathOf(reused));
  if (found.json.id !== signedUp || found.json.state !== 'active')
    throw new Violation(`the recovered registry has not found ${signedUp}: ${found.text}`);
  const quota = fleet.newestOf(signedUp)?.settings.current?.quotaBytes;
  if (Number(quota) !== quotaBytes)
    throw new Violation(`the recovered registry has overwritten the quota of ${signedUp}`);
  await raceSignUps(run, `fresh${run.uniqueNumber()}`);
  for (const name of [undone, swapped, reused]) {
    const { json, text } = await run.insist('GET', `/t/${name}/v1/kv/k`);
    if (json.value !== '2')
      throw new Violation(`a recovery of the registry has lost a write: ${text}`);
    await run.insist('DELETE', `${pathOf(name)}?purge=1`);
  }
}

/** Call this on a recovered registry. One of two sign-ups gets the name, and not as its ID. */
async function raceSignUps(run: Run, name: string): Promise<void> {
  const signUp = async (key: string) => {
    const headers = { authorization: 'Bearer secret', 'kv-creation-key': key.repeat(16) };
    const init = { method: 'PUT', headers, body: '{}' };
    for (let attempts = 1; ; attempts += 1) {
      const { exchange } = await run.exchange(`https://quorate${pathOf(name)}`, init);
      if (exchange.status < 500 || attempts === 4) return exchange;
      await run.fleet.sleep(10_000);
    }
  };
  const both = await Promise.all(['a', 'b'].map(signUp));
  const [won, lost] = both.sort((a, b) => a.status - b.status);
  if (won?.status !== 201 || lost?.json.code !== 'tenant-exists')
    throw new Violation(`a name did not go to exactly one sign-up:\n${won?.text}\n${lost?.text}`);
  if ((won.json.origin ?? won.json).id === name)
    throw new Violation(`a recovered registry has used a name as an ID: ${won.text}`);
  await run.insist('DELETE', `${pathOf(name)}?purge=1`);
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
