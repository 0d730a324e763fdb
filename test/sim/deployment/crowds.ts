/** Many small tenants on Cloudflare, whose jobs compete with the registry's own messages for its connections. */

import { folderOf } from '../../../src/backup/saved.ts';
import { systemTenant } from '../../../src/common/protocol/member.ts';
import { Bucket, Deployment, hour, minute } from '../disaster.ts';
import { membersOf } from './members.ts';
import { pathOf } from './operations.ts';
import { type Run, Violation } from './run.ts';

const crowd = Array.from({ length: 16 }, (_, at) => `c${at}`);

export async function loseCrowd(): Promise<Deployment> {
  const lost = new Deployment(new Bucket(), {});
  for (const name of [...crowd, 'purged']) {
    await lost.must('PUT', pathOf(name), { size: 1 });
    await lost.must('PUT', `/t/${name}/v1/kv/k`, name);
  }
  await lost.must('DELETE', `${pathOf('purged')}?purge=1`);
  await lost.world.pass(minute);
  await lost.backUp();
  return lost;
}

/** A client writes to a purged name first, and some of its slots are unreachable throughout the recovery. */
export async function recoverCrowd(run: Run): Promise<void> {
  const { fleet, random } = run;
  for (const [file, data] of run.lostBackups?.objects ?? []) fleet.bucket.objects.set(file, data);
  run.lostBackups = null;
  await run.insist('PUT', '/t/purged/v1/kv/k', 1);
  await fleet.sleep(minute);
  const termOf = () => membersOf(fleet.group(systemTenant))[0]?.term;
  const term = termOf();
  const lowest = random.pick([1, 5]);
  const block = {
    how: random.pick(['refuse', 'drop'] as const),
    affects: (id: string, _: unknown, to: { slot: number }) => id === 'purged' && to.slot >= lowest,
  };
  fleet.blocks.add(block);
  await run.insist('POST', '/admin/restore', {});
  await fleet.sleep(hour);
  fleet.blocks.delete(block);
  for (const name of crowd) {
    const { text } = await run.insist('GET', `/t/${name}/v1/kv/k`);
    if (!text.includes(`200 "${name}"`))
      throw new Violation(`a recovery has dropped a tenant: ${text}`);
  }

  // A tenant is in progress from the writing of its backup until it has been read back.
  const saving = new Set<string>();
  let widest = 0;
  fleet.bucket.before = (operation, key) => {
    if (!key.endsWith('.snapshot')) return;
    if (operation === 'put') widest = Math.max(widest, saving.add(key).size);
    if (operation === 'get') saving.delete(key);
  };
  fleet.bucketMs = 200;
  await checkBackedUpAgain(run, [...crowd, 'purged']);
  run.events.add(widest > 4 ? 'wide round' : 'narrow round');
  await Promise.all(crowd.map((name) => run.insist('DELETE', pathOf(name))));
  await run.insist('PUT', pathOf('purged'), { adopt: true });
  await run.insist('DELETE', pathOf('purged'));
  await fleet.sleep(26 * hour);
  if (termOf() !== term) throw new Violation("the registry's jobs have cost it its leader");
}

/** Call this after each recovery of a deployment. */
export async function checkBackedUpAgain(run: Run, names: readonly string[]): Promise<void> {
  const { fleet } = run;
  const backUpAfter = async (ms: number) => {
    await fleet.sleep(ms);
    await run.insist('POST', '/admin/backups');
    await fleet.sleep(5 * minute);
  };
  // From this round on, only a report leads to another backup.
  await backUpAfter(2.1 * hour);
  const writes = await Promise.all(
    names.map(async (name) => ({ name, ...(await run.send('PUT', `/t/${name}/v1/kv/saved`, 1)) })),
  );
  await backUpAfter(5 * minute);
  for (const { name, outcome, json, route, text } of writes) {
    const files = fleet.bucket.names(`${folderOf({ name, id: route.last })}/`);
    if (outcome === 'ok' && !files.at(-1)?.includes(`.r${json.revision}.`))
      throw new Violation(`a tenant is not backed up after a recovery: ${text}`);
  }
}
