// @module-tag nightly
/** Locks, elections and `remember` in a Worker, while their callers fail and leaders crash. */
import { randomUUID } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { atEachCall, faultKinds, type Rig, startRig } from '../../support/callers/rig.ts';
import type { Report } from '../../support/callers/types.ts';
import { waits } from '../../support/waits.ts';
import type { Trace } from './lock-programs.ts';

let rig: Rig;
beforeAll(async () => {
  rig = await startRig('test/e2e/callers/lock-programs.ts');
});
afterAll(() => rig.stop());

const recovery = { timeout: waits.recovery, interval: 250 };
const traceOf = async (name: string) => (await rig.run('traceOf', name)).value as Trace;
const queueOf = async (name: string) => (await rig.db.list({ prefix: `${name}/` })).items;
const hold = async (name: string) => rig.db.heldLock(await rig.db.acquireLock(name, { ttl: '1h' }));

async function members() {
  type Member = { place: number; role: string; watches?: { watches: number } };
  return ((await (await fetch(`${rig.url}/v1/status`)).json()) as { members: Member[] }).members;
}

const watchCount = async () =>
  (await members()).reduce((sum, { watches }) => sum + (watches?.watches ?? 0), 0);

async function leader(): Promise<number> {
  await rig.db.get('ready');
  return (await members()).find(({ role }) => role === 'leader')?.place ?? leader();
}

async function crashLeader(): Promise<void> {
  const { ok } = await fetch(`${rig.url}/chaos/abort?place=${await leader()}`, { method: 'POST' });
  expect(ok).toBe(true);
}

/** No holders have overlapped, none has written after its successor, and the lock becomes free. */
async function expectSound(name: string): Promise<void> {
  await vi.waitFor(async () => expect(await queueOf(name)).toEqual([]), recovery);
  const { items } = await rig.db.list({ prefix: `written/${name}/` });
  const tokens = items
    .toSorted((a, b) => a.revision - b.revision)
    .map((item) => Number(item.text()));
  expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
  expect((await traceOf(name)).overlaps).toBe(0);
}

describe.each(['store', 'binding'] as const)('via %s', (via) => {
  describe.each(['lock', 'elect', 'remember'])('%s', (program) => {
    it.concurrent.each(faultKinds)('serves the next caller after a %s fault', async (kind) => {
      // After these faults, nobody may have to wait for a TTL.
      const isSurvived = kind === 'disconnect' || kind === 'loss';
      const names: string[] = [];
      await atEachCall(kind, (fault) => {
        names.push(`locks/${randomUUID()}`);
        const args = {
          name: names.at(-1),
          ttl: isSurvived ? '1h' : '2s',
          isKept: via === 'binding',
        };
        return rig.run(program, args, { via, fault });
      });
      for (const name of names) {
        expect(await rig.run(program, { name }, { via })).toMatchObject({ state: 'returned' });
        await expectSound(name);
        const { begun, finished } = await traceOf(name);
        if (kind === 'disconnect') expect(finished).toBe(begun);
        if (isSurvived && program === 'remember') expect(finished).toBe(1);
      }
    });
  });

  describe.each(['replace', 'timeOut'])('remember, in the program %s,', (program) => {
    it.concurrent.each(faultKinds)('yields one new result after a %s fault', async (kind) => {
      const isSurvived = kind === 'disconnect' || kind === 'loss';
      const names: string[] = [];
      await atEachCall(kind, async (fault) => {
        const name = `locks/${randomUUID()}`;
        names.push(name);
        if (program === 'replace') await rig.db.remember(name, () => 0);
        const args = { name, ttl: isSurvived ? '1h' : '2s', isKept: via === 'binding' };
        return rig.run(program, args, { via, fault });
      });
      for (const name of names) {
        const { value } = await rig.run('replace', { name }, { via });
        expect(value).toBeGreaterThan(0);
        expect(await rig.db.remember(name, () => 'missing')).toBe(value);
        if (isSurvived) expect((await traceOf(name)).finished).toBe(1);
      }
    });
  });

  it('visitors who give up leave the queue long before their TTL, and never work', async () => {
    const name = `locks/${randomUUID()}`;
    const holder = await hold(name);
    const args = { name, ttl: '1h' };
    const options = { via, waitUntilMs: waits.job };
    const visits = [1, 2, 3].map(() => rig.run('lock', { ...args, isLeaving: true }, options));
    await expect.poll(watchCount).toBe(3);
    const patient = rig.run('lock', { ...args, owner: 'patient' }, { via });
    await expect.poll(watchCount).toBe(4);
    // The watches stay at the former leader, which has to relay the removals.
    const body = JSON.stringify({ to: ((await leader()) % 3) + 1 });
    await vi.waitUntil(
      async () => (await fetch(`${rig.url}/v1/leader`, { method: 'POST', body })).ok,
      recovery,
    );
    await rig.run('giveUp');
    expect(await Promise.all(visits)).toMatchObject(Array(3).fill({ state: 'ended' }));
    await expect.poll(() => queueOf(name)).toHaveLength(2);
    await holder.release();
    await patient;
    expect((await traceOf(name)).owners).toEqual(['patient']);
  });
});

it.concurrent.each(['store', 'binding'] as const)(
  'via %s, a waiter that disconnects at any call leaves no key',
  async (via) => {
    await atEachCall('disconnect', async (fault) => {
      const name = `locks/${randomUUID()}`;
      const holder = await hold(name);
      const onEnd = vi.fn((report: Report) => report);
      const args = { name, ttl: '30s', isKept: via === 'binding' };
      const visit = rig.run('lock', args, { via, fault }).then(onEnd);
      await vi.waitUntil(async () => onEnd.mock.lastCall || (await queueOf(name))[1], waits.job);
      // A lease that is older than a second is renewed between the watch and the work.
      await setTimeout(1_100);
      await holder.release();
      // After 30 s, the key would expire anyway.
      await vi.waitFor(async () => expect(await queueOf(name)).toEqual([]), 25_000);
      return visit;
    });
  },
);

it('with openStore, a long wait ends abandoned requests, and the others keep their order', async () => {
  const [name, key] = [`locks/${randomUUID()}`, randomUUID()];
  const holder = await hold(name);
  await rig.db.put(key, { claim: '0'.repeat(32) });
  const options = { via: 'store', waitUntilMs: waits.job } as const;
  const runs = [rig.run('remember', { name: key, ttl: '1h', isLeaving: true }, options)];
  for (const owner of ['a', 'b', 'gone']) {
    runs.push(rig.run('lock', { name, owner, ttl: '1h', isLeaving: owner === 'gone' }, options));
    await expect.poll(watchCount).toBe(runs.length);
  }
  const connected = (await queueOf(name)).filter((item) => item.text() !== 'gone');
  await rig.run('giveUp');
  // After 30 s, the runtime would end the request anyway.
  await expect.poll(() => queueOf(name), { timeout: 28_000, interval: 250 }).toEqual(connected);
  await rig.db.delete(key);
  await holder.release();
  await Promise.all(runs);
  await expect.poll(watchCount).toBe(0);
  expect((await traceOf(name)).owners).toEqual([...'ab']);
  await setTimeout(1_000);
  expect(await rig.db.get(key)).toBeNull();
});

it("waiters keep their order across a leader's crash", async () => {
  const name = `locks/${randomUUID()}`;
  const holder = await hold(name);
  const runs = [];
  for (const owner of 'abc') {
    runs.push(rig.run('lock', { name, owner, ttl: '1h' }));
    await expect.poll(watchCount).toBe(runs.length);
  }
  const queue = await queueOf(name);
  await crashLeader();
  await expect.poll(watchCount, recovery).toBe(3);
  expect(await queueOf(name)).toEqual(queue);
  await holder.release();
  await Promise.all(runs);
  expect((await traceOf(name)).owners).toEqual([...'abc']);
});

it('locks stay exclusive and become free while waiters fail and leaders crash', async () => {
  const shared = `locks/${randomUUID()}`;
  for (let call = 1; call <= 5; call++) {
    const failing = faultKinds.map((kind) =>
      rig.run(
        'lock',
        { name: shared, ttl: '2s' },
        { fault: { kind, call, when: 'after' }, waitUntilMs: 500 },
      ),
    );
    // These locks would outlast the test if an acquisition or a release were lost.
    const names = Array.from({ length: 8 }, () => `locks/${randomUUID()}`);
    const healthy = [...names, shared, shared].map((name) => rig.run('lock', { name, ttl: '1h' }));
    await crashLeader();
    for (const report of await Promise.all(healthy))
      expect(report).toMatchObject({ state: 'returned' });
    await Promise.all(failing);
    for (const name of [...names, shared]) await expectSound(name);
  }
});

it('20 concurrent requests run the work once, with at most 60 calls', async () => {
  const run = {
    program: 'remember',
    args: { name: `locks/${randomUUID()}`, ttl: '5m' },
    via: 'binding',
  };
  const reports = await rig.runTogether(Array(20).fill(run));
  expect(reports.map(({ value }) => value)).toEqual(Array(20).fill(1));
  // The work itself counts as a call.
  expect(reports.reduce((sum, { calls }) => sum + calls, -1)).toBeLessThanOrEqual(60);
});

it('20 concurrent requests replace a result once, with at most 60 calls', async () => {
  const name = `locks/${randomUUID()}`;
  await rig.db.remember(name, () => 0);
  const reports = await rig.runTogether(
    Array(20).fill({ program: 'replace', args: { name, ttl: '5m' }, via: 'binding' }),
  );
  expect(reports.map(({ value }) => value)).toEqual(Array(20).fill(1));
  expect(reports.reduce((sum, { calls }) => sum + calls, -1)).toBeLessThanOrEqual(60);
});
