/** The seeds of `--keys`. An operator sets, rotates and loses the keys of backups, during a recovery and during rounds. */
import { systemTenant } from '../../../src/common/protocol/member.ts';
import { backupKey, keyIdOfFile } from '../../support/backup-keys.ts';
import { restartProcess } from '../damage.ts';
import { Bucket, Deployment, hour, minute } from '../disaster.ts';
import { faults } from './faults.ts';
import { pathOf } from './operations.ts';
import { OperatorView } from './operator-view.ts';
import { type Run, type Setup, Violation } from './run.ts';

const names = ['acme', 'idle', 'shop'];
const [first, wrong] = [backupKey(1), backupKey(255)];
const keyChanges = ['key lost', 'invalid list', 'key rotated', 'turned off'] as const;

export const keysSetup = (): Setup => ({ names: ['acme'], vars: { OPEN_TENANTS: 'false' } });

/** Each tenant has an unencrypted backup with an outdated value, and a newer one under the first key. */
export async function loseEncrypted(): Promise<Deployment> {
  const lost = new Deployment(new Bucket(), {});
  for (const name of names) await lost.must('PUT', pathOf(name), {});
  for (const [value, list] of Object.entries({ outdated: '', saved: `${first.text},none` })) {
    for (const name of names) await lost.must('PUT', `/t/${name}/v1/kv/k`, value);
    Object.assign(lost.vars, { QUORATE_BACKUP_KEYS: list });
    await lost.backUp();
    await lost.world.pass(hour);
  }
  return lost;
}

export async function changeKeys(run: Run): Promise<ReadonlySet<string>> {
  const view = new OperatorView(run);
  for (const [file, data] of run.lostBackups?.objects ?? [])
    run.fleet.bucket.objects.set(file, data);
  await recover(run);
  await backUp(run, view);
  return run.events;
}

function redeploy(run: Run, list: string): void {
  const { fleet } = run;
  run.log(`the keys are now "${list.replaceAll(/([^,]{4})[^,]*/g, '$1')}"`);
  Object.assign(fleet.vars, { QUORATE_BACKUP_KEYS: list });
  for (const site of fleet.sites) fleet.crashRouter(site);
  for (const group of fleet.groups.values())
    for (const slot of group.slots) restartProcess(group, slot);
}

/** Starts `work`, and returns after a few of the bucket's operations, or after a minute. */
async function interrupt(run: Run, work: () => Promise<unknown>): Promise<void> {
  const { fleet, random } = run;
  await work();
  let left = random.integer(1, 14);
  const reached = Promise.withResolvers<void>();
  fleet.bucket.before = () => void (--left === 0 && reached.resolve());
  await Promise.race([reached.promise, fleet.sleep(minute)]);
}

async function recover(run: Run): Promise<void> {
  const { fleet, random } = run;
  const unfit = () => random.pick(['', 'none', `${wrong.text},none`]);
  const restore = () => run.insist('POST', '/admin/restore', {});
  const checkValues = async (isComplete: boolean) => {
    for (const name of names) {
      const { status, json, text } = await (isComplete ? run.insist : run.send).call(
        run,
        'GET',
        `/t/${name}/v1/kv/k`,
      );
      if ((isComplete || status === 200) && json.value !== '"saved"')
        throw new Violation(`a recovery has lost data: ${text}`);
    }
  };
  redeploy(run, unfit());
  await run.insist('GET', '/admin/backups/status');
  const { status, text } = await run.send('POST', '/admin/restore', {});
  if (status !== 400 || !text.includes(first.id))
    throw new Violation(`a recovery does not name its missing key: ${text}`);
  redeploy(run, `${first.text},none`);
  await interrupt(run, restore);
  const isLost = run.chance(0.7);
  run.events.add(isLost ? 'key lost during a recovery' : 'key rotated during a recovery');
  redeploy(run, isLost ? unfit() : `${wrong.text},${first.text}`);
  await run.insist('GET', '/admin/restore');
  await fleet.sleep(20 * minute);
  await checkValues(!isLost);
  redeploy(run, first.text);
  await restore();
  await fleet.sleep(2 * hour);
  await checkValues(true);
}

async function backUp(run: Run, view: OperatorView): Promise<void> {
  const { fleet, random } = run;
  const { objects } = fleet.bucket;
  let current = first.id;
  /** The keys of the files that may arrive. A request that is in flight survives a redeployment. */
  let allowed = [current];
  const store = objects.set.bind(objects);
  objects.set = (name, data) => {
    if (!name.startsWith('_deleted/') && !allowed.includes(keyIdOfFile(data)))
      run.fail(
        new Violation(
          `${name} has the key ${keyIdOfFile(data)}, but only [${allowed}] may be used`,
        ),
      );
    return store(name, data);
  };
  const switchTo = async (list: string, id: string | null) => {
    allowed.push(id ?? current);
    redeploy(run, list);
    await fleet.sleep(1_000);
    allowed = id === null ? [] : [id];
    current = id ?? current;
    await run.insist('GET', '/admin/backups/status');
  };
  for (let count = 2; count < 8; count += 1) {
    const { revision } = await run.insist('PUT', '/t/acme/v1/kv/k', count);
    if (run.chance(0.3)) run.inBackground(faults['member crash'].run(run));
    await interrupt(run, () => run.insist('POST', '/admin/backups'));
    const change = current === 'none' ? 'turned on' : random.pick(keyChanges);
    run.log(`== ${change}`);
    run.events.add(change);
    if (change === 'key lost' || change === 'invalid list') {
      await switchTo(change === 'key lost' ? '' : 'hunter2', null);
      await fleet.sleep(random.pick([5 * minute, 3 * hour]));
      await view.require(systemTenant, 'unsaved');
    }
    const key = backupKey(count);
    await (change === 'turned off' ? switchTo('none', 'none') : switchTo(key.text, key.id));
    await run.finishBackground();
    await fleet.sleep(10 * minute);
    await view.require(systemTenant, 'healthy');
    for (const folder of [...names, '_registry']) {
      const newest =
        fleet.bucket.names(`${folder}/`).findLast((file) => file.endsWith('.snapshot')) ?? '';
      const hasWrite = folder !== 'acme' || newest.includes(`.r${revision}.`);
      if (!hasWrite || keyIdOfFile(objects.get(newest) as Uint8Array) !== current)
        throw new Violation(
          `the newest backup lacks the key ${current} or the last write: ${newest}`,
        );
    }
  }
}
