// @module-tag nightly
/** Backups that stop are reported, and continue after a fast clock is corrected. */
import { afterEach, expect, vi } from 'vitest';
import { RoundStep } from '../../src/control/backups/round.ts';
import { OperatorView } from '../sim/deployment/operator-view.ts';
import { hour, minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import { type Operator, scenario } from './operator.ts';

afterEach(() => {
  vi.restoreAllMocks();
  restoreClock();
});

function withBackups(title: string, work: (run: Operator, view: OperatorView) => Promise<void>) {
  scenario(title, { nodes: 0, vars: { MEMBERS: '1' } }, async (run) => {
    const view = new OperatorView(run);
    await run.restartWith({});
    await run.create('acme', {});
    await run.fleet.sleep(minute);
    await work(run, view);
  });
}

/** Starts a round whose steps do this instead of their work, and end at the returned position. */
async function startRound(run: Operator, step: () => Promise<string>) {
  const round = { startedMs: Date.now(), begun: [], failures: 0 };
  const pass = vi.spyOn(RoundStep.prototype, 'run').mockImplementation(async () => {
    const state = JSON.stringify({ ...round, after: await step() });
    return { status: 'continue', atMs: Date.now() + 4 * minute, state };
  });
  await run.ok('POST', '/admin/backups');
  return pass;
}

const stalls: Record<string, (run: Operator) => Promise<string>> = {
  throw: () => Promise.reject(new Error('broken')),
  hang: () => new Promise(() => {}),
  'do not advance': async () => 'a',
  'crash their member': ({ fleet }) => new Promise(() => fleet.group('_system').stop(1, 'crash')),
};

for (const [title, step] of Object.entries(stalls))
  withBackups(`a round whose steps ${title} is reported after an hour`, async (run, view) => {
    const pass = await startRound(run, () => step(run));
    await run.fleet.sleep(55 * minute);
    await view.require('_system', 'healthy');
    await run.fleet.sleep(30 * minute);
    await view.require('_system', 'unsaved');
    pass.mockRestore();
    await run.fleet.sleep(70 * minute);
    await view.require('_system', 'healthy');
    expect(view.alertsOf('_system')).toEqual([['unsaved'], []]);
  });

withBackups(
  'a round that advances is reported after a day, unless backups are off',
  async (run, view) => {
    await startRound(run, async () => `a${run.uniqueNumber()}`);
    await run.fleet.sleep(23.5 * hour);
    await view.require('_system', 'healthy');
    await run.fleet.sleep(hour);
    await view.require('_system', 'unsaved');
    await run.restartWith({ BACKUP_EVERY: '' });
    expect(await view.listed('_system')).toEqual([]);
  },
);

withBackups('the time for which the server was stopped does not count', async (run, view) => {
  const registry = run.fleet.group('_system');
  const pass = await startRound(run, () => new Promise(() => {}));
  await run.fleet.sleep(5_000);
  registry.stop(1, 'crash');
  registry.dropAlarm = () => true;
  run.stop(...run.fleet.sites);
  await run.fleet.sleep(30 * hour);
  expect(pass).toHaveBeenCalledOnce();
  pass.mockRestore();
  registry.dropAlarm = () => false;
  registry.setAlarm(1, 0);
  await run.startAll();
  expect(run.fleet.bucket.names('acme/')).not.toEqual([]);
  expect(view.alertsOf('_system')).toEqual([]);
});

withBackups("one tenant's retries do not count", async (run, view) => {
  run.fleet.bucket.before = (_, key) => {
    if (key.startsWith('acme')) throw new Error('access denied');
  };
  await run.ok('POST', '/admin/backups');
  await run.fleet.sleep(26 * hour);
  expect([view.alertsOf('acme'), view.alertsOf('_system')]).toEqual([[['unsaved']], []]);
});

const standalone = { nodes: 1, vars: { BACKUP_EVERY: '1h', BACKUP_KEEP: '1 daily' } };

scenario(
  'backups continue after a fast clock is corrected, and keep the misdated one',
  standalone,
  async (run) => {
    const { fleet } = run;
    const setClock = (aheadMs: number) => {
      Date.now = () => Math.floor(fleet.world.now) + aheadMs;
      for (const group of fleet.groups.values()) {
        group.skew(1, aheadMs);
        group.evictIdle();
      }
    };
    await run.create('acme', {});
    await fleet.sleep(minute);
    setClock(9 * hour);
    await fleet.sleep(hour + minute);
    const [misdated = 'none'] = fleet.bucket.names('acme/');
    setClock(0);
    // At first, the revision is that of the misdated backup.
    for (const method of ['GET', 'DELETE']) {
      const { revision } = await run.send(method, '/t/acme/v1/kv/k');
      await fleet.sleep(hour + minute);
      expect(fleet.bucket.names('acme/')).toEqual([
        expect.stringContaining(`.r${revision}.`),
        misdated,
        expect.stringContaining(`${misdated}.before-`),
      ]);
    }
    expect(console.warn).toHaveBeenCalledWith(
      expect.stringContaining(`${misdated} is dated in the future`),
    );
  },
);

withBackups('turning backups off ends `unsaved`', async (run, view) => {
  const overview = async () => JSON.stringify(await run.ok('GET', '/t/acme/v1/overview'));
  run.fleet.bucket.before = (operation) => {
    if (operation === 'put') throw new Error('access denied');
  };
  await run.ok('POST', '/admin/backups');
  await run.fleet.sleep(5 * minute);
  await view.require('acme', 'unsaved');
  expect(await overview()).toContain('unsaved');
  await run.restartWith({ BACKUP_EVERY: '' });
  await run.fleet.sleep(10 * minute);
  expect(await view.listed('acme')).toEqual([]);
  expect(await overview()).not.toContain('unsaved');
  expect(view.alertsOf('_system')).toEqual([['unsaved'], []]);
});
