// @module-tag long
/** A caller that fails gets no wrong outcome, and does not harm other callers. */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { connect } from '../../../client/index.ts';
import { atEachCall, faultKinds, type Rig, startRig } from '../../support/callers/rig.ts';
import type { Report, Run } from '../../support/callers/types.ts';
import { waits } from '../../support/waits.ts';
import type { Interface } from './programs.ts';

let rig: Rig;
beforeAll(async () => {
  rig = await startRig('test/e2e/callers/programs.ts');
});
afterAll(() => rig.stop());

describe('the rig', () => {
  it.each([
    ['disconnect', 'before', {}, 'ended', []],
    ['disconnect', 'after', {}, 'ended', ['first']],
    ['disconnect', 'after', { isKept: true }, 'ended', ['first', 'second', 'finally']],
    ['disconnect', 'after', { isKept: true, pauseMs: 100 }, 'ended', ['first']],
    ['waitUntil', 'after', { isKept: true }, 'ended', ['first']],
    ['reset', 'after', { isKept: true }, 'ended', ['first']],
    ['loss', 'after', {}, 'threw', ['first', 'finally']],
    ['subrequests', 'before', {}, 'threw', ['finally']],
  ] as const)('stops a program by %s %s a call (%o)', async (kind, when, args, state, trace) => {
    const id = randomUUID();
    const options = {
      fault: { kind, when, call: 1 },
      ...('pauseMs' in args && { waitUntilMs: 30 }),
    };
    expect(await rig.run('traced', { id, ...args }, options)).toMatchObject({ state });
    await sleep(200);
    await expect.poll(() => rig.run('traceOf', id)).toMatchObject({ value: trace });
  });

  it.each(faultKinds)('strikes each call with %s', async (kind) => {
    const struck = new Set<number>();
    await atEachCall(kind, async (fault) => {
      const report = await rig.run('traced', {}, { fault });
      if (report.state !== 'returned') struck.add(fault.call);
      return report;
    });
    expect([...struck]).toEqual([1, 2]);
  });
});

const versionOf = async (key: string) => (await rig.db.get(key))?.version ?? 0;
const valuesOf = (reports: Report[]) => reports.map(({ value, error }) => error ?? value);
const spent = { kind: 'subrequests', call: 1, when: 'before' } as const;
const versionsAfter = { applied: [1], 'not-applied': [0], unknown: [0, 1] };

describe.each<[Interface, NonNullable<Run['via']>]>([
  ['keptStore', 'store'],
  ['client', 'store'],
  ['client', 'binding'],
  ['once', 'store'],
  ['once', 'binding'],
  ['transaction', 'store'],
  ['transaction', 'binding'],
  ['kv', 'store'],
  ['kv', 'binding'],
  ['kv', 'router'],
  ['guard', 'store'],
  ['betterAuth', 'store'],
  ['hono', 'store'],
  ['unstorage', 'store'],
])('%s via %s', (name, via) => {
  // Each call of `KV` is a new invocation, which cannot have used up its subrequests.
  const kinds = faultKinds.filter((kind) => via !== 'router' || kind !== 'subrequests');

  it.each(kinds)('reports only true outcomes after a %s fault, and others succeed', (kind) =>
    atEachCall(kind, async (fault) => {
      // In the router, another caller might send all the calls. Shared calls are tested below.
      const keys = Array.from({ length: via === 'router' ? 1 : 3 }, () => randomUUID());
      const reports = await rig.runTogether(
        keys.map((key, n) => ({
          program: 'writeAndRead',
          args: [name, key],
          via,
          ...(n === 0 && { fault }),
        })),
      );
      const versions = await Promise.all(keys.map(versionOf));
      for (const [n, { value = {}, error, isStruck }] of reports.entries()) {
        const { outcome = 'unknown', found } = value as {
          outcome?: keyof typeof versionsAfter;
          found?: unknown;
        };
        expect(error).toBeUndefined();
        expect(versionsAfter[outcome]).toContain(versions[n]);
        if (!isStruck || typeof found === 'number') expect(versionsAfter[outcome]).toContain(found);
        if (!isStruck) expect(outcome).toBe('applied');
      }
      return reports[0] as Report;
    }),
  );
});

it.each(faultKinds)('others get their flags after a %s fault in the first load', (kind) =>
  atEachCall(kind, async (fault) => {
    const prefix = `${randomUUID()}/`;
    await rig.db.put(`${prefix}flag`, 7);
    const report = await rig.run('flag', prefix, { fault });
    expect(await rig.run('flag', prefix)).toMatchObject({ value: 7 });
    return report;
  }),
);

it.each(['store', 'binding'] as const)(
  'a request without subrequests does not open the breaker of a shared client (%s)',
  async (via) => {
    const report = await rig.run('withKeptClient', [via, 20], { via, fault: spent });
    expect(report.value).toEqual(['not-applied']);
    expect(report.calls).toBeLessThanOrEqual(20);
    expect((await rig.run('withKeptClient', [via, 5], { via })).value).toEqual(['applied']);
  },
);

describe.each([
  ['batch', 'GET'],
  ['router', 'GET'],
  ['router', 'PUT'],
] as const)('a call that is shared via %s', (via, method) => {
  it.each(faultKinds)(
    `repeats a ${method} where that is safe, after its sender's %s fault`,
    async (kind) => {
      // Call 1 stands for the time in which the batch is still open.
      for (const [call, when] of [
        [1, 'before'],
        [2, 'before'],
        [2, 'after'],
      ] as const) {
        if (kind === 'subrequests' && when === 'after') continue;
        const keys = [0, 1, 2].map(() => (method === 'GET' ? 'ready' : randomUUID()));
        const isUnknown =
          method === 'PUT' && call === 2 && ['reset', 'waitUntil', 'loss'].includes(kind);
        // This confirms the leader, so that the batch holds no probes.
        await rig.db.get('ready');
        await rig.db.get('ready');
        const [sender, ...others] = await rig.runTogether(
          keys.map((key, turn) => ({
            program: 'inBatch',
            args: [method, `/v1/kv/${key}?timeout=${isUnknown ? 3 : 25}s`, turn],
            via,
            ...(turn === 0 && { fault: { kind, call, when } }),
          })),
        );
        const versions = await Promise.all(keys.slice(1).map(versionOf));
        expect([sender?.isStruck, valuesOf(others), versions], `${when} call ${call}`).toEqual([
          true,
          others.map(() => (isUnknown ? 'unknown' : 'ok')),
          others.map(() => (isUnknown ? expect.toBeOneOf([0, Number(when === 'after')]) : 1)),
        ]);
      }
    },
  );
});

describe('openStore', () => {
  it('does not blame the registry for a lookup without subrequests', async () => {
    const { error } = await rig.run('getFrom', 'absent', { fault: spent });
    expect(error?.message).toContain('Too many API requests');
  });

  it.each([
    ['by default', 'store', false],
    ['with batch: true', 'batch', false],
    ['through one client whose calls queue', 'store', true],
  ] as const)('serves objects while they start, %s', async (_, via, isKept) => {
    const runs = Array.from({ length: 10 }, () => ({
      program: 'whileStarting',
      args: [randomUUID(), isKept],
      via,
      inObject: true,
    }));
    expect(valuesOf(await rig.runTogether(runs))).toEqual(runs.map(() => 'value'));
  });

  it.for(['reset', 'subrequests'] as const)(
    'finishes creating a tenant after a %s fault in its first caller',
    { tags: 'nightly' },
    (kind) =>
      atEachCall(kind, async (fault) => {
        const tenant = `${kind}-${fault.when}-${fault.call}`;
        const first = await rig.run('countIn', tenant, { fault });
        const outcome = first.value ? 'applied' : (first.error?.outcome ?? 'unknown');
        const { value } = await rig.run('countIn', tenant);
        expect(versionsAfter[outcome as keyof typeof versionsAfter]).toContain(Number(value) - 1);
        return first;
      }),
  );

  it('never sends the write of an object that is reset before its commit', async () => {
    for (let microtasks = 0; microtasks <= 200; microtasks += 10) {
      const job = randomUUID();
      await rig.db.put(job, 'work');
      const taker = await rig.run('takeJob', [job, microtasks], { inObject: true });
      const next = await rig.run('writeAndRead', ['keptStore', randomUUID()]);
      expect([taker.state, next.value]).toEqual(['ended', { outcome: 'applied', found: 1 }]);
      expect(await versionOf(job), `after ${microtasks} microtasks`).toBe(1);
      // The last reset comes after the call has been handed to the runtime.
      if (microtasks === 200) expect(taker.calls).toBe(1);
    }
  });

  it('shares calls within an invocation, but not between tenants', async () => {
    const countCalls = async () => {
      const { value, calls } = await rig.run('fanOutToAll', ['first', 'second']);
      expect(value).toEqual([true, true]);
      return calls;
    };
    // The first run also creates the tenants.
    expect(await countCalls()).toBeLessThan(200);
    // 14 calls carry the 800 operations. A stall adds pings, so this waits for a run without one.
    await vi.waitUntil(async () => (await countCalls()) < 40, waits.prompt);
  });
});

it("writes resume after a caller's last call has stopped the leader's timers", async () => {
  const { leader } = await (await fetch(`${rig.url}/v1/status`)).json<{ leader: number }>();
  const hasStopped = () => rig.logs.some((line) => line.includes('without a current Incoming'));
  rig.logs.length = 0;
  // It takes a pending timer, and a version of workerd that has this bug.
  for (let attempt = 0; attempt < 10 && !hasStopped(); attempt++) {
    await rig.run('callInLastTick', leader);
    await sleep(300);
  }
  for (let round = 0; round < 5; round++) {
    const keys = [randomUUID(), randomUUID(), randomUUID()];
    const options = { ttl: '1h', once: true, timeout: '90s' } as const;
    const db = connect(rig.url, { breaker: false });
    await Promise.all(keys.map((key) => db.put(key, 1, options)));
    expect(await Promise.all(keys.map(versionOf))).toEqual([1, 1, 1]);
  }
});
