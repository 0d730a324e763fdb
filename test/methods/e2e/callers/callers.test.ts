// @module-tag long
/** A caller that fails gets no wrong outcome, and does not harm other callers. */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { atEachCall, faultKinds, type Rig, startRig } from '../../../support/callers/rig.ts';

let rig: Rig;
beforeAll(async () => {
  rig = await startRig('test/methods/e2e/callers/programs.ts');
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

  it.each(['store', 'batch', 'binding', 'router'] as const)(
    'reaches Quorate by %s',
    async (via) => {
      for (const inObject of [false, true])
        expect(await rig.run('putAndGet', via, { via, inObject })).toMatchObject({
          value: 'value',
        });
    },
  );
});
