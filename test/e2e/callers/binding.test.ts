// @module-tag long
/** The binding's options, with callers that fail. */
import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { atEachCall, faultKinds, type Rig, startRig } from '../../support/callers/rig.ts';
import type { Report } from '../../support/callers/types.ts';

let rig: Rig;
beforeAll(async () => {
  const variables = { MEMBERS: '1', REGISTRY_REPLICAS: 'apac' };
  rig = await startRig('test/e2e/callers/binding-programs.ts', variables);
  expect(await rig.run('turnOnLocalReads')).toMatchObject({ value: { local_reads: true } });
});
afterAll(() => rig.stop());

it.each(faultKinds)("others can read after a %s fault in an isolate's first read", (kind) =>
  atEachCall(kind, async (fault) => {
    await rig.run('forgetEverything');
    const read = { program: 'read', args: null };
    const [first, ...others] = await rig.runTogether([
      { ...read, fault },
      read,
      { ...read, via: 'router' },
    ]);
    for (const report of [...others, await rig.run('read')])
      expect(report).toMatchObject({ value: 'yes' });
    return first as Report;
  }),
);

it("an isolate's first reads share their calls", async () => {
  await rig.run('forgetEverything');
  const { value, calls } = await rig.run('readMany');
  expect(value).toEqual(Array(50).fill('yes'));
  expect(calls).toBeLessThan(20);
});

it('with the prop once, a put survives a lost message and is applied once', () =>
  atEachCall('loss', async (fault) => {
    const key = randomUUID();
    const report = await rig.run('putOnce', key, { fault });
    expect(report).toMatchObject({ state: 'returned' });
    expect((await rig.db.get(key))?.version).toBe(1);
    return report;
  }));
