// @module-tag long
/** A release that cannot read packed log rows refuses the store, and leaves it intact. */
import { expect, it } from 'vitest';
import type { WorkerCode } from '../../cli/serving/workerd-config.ts';
import { buildWorker, readCompatibility } from '../../scripts/build-worker.ts';
import { Gateway, prefixEnd } from '../support/gateway.ts';
import { membersInSync } from '../support/members-in-sync.ts';
import { releasedScript } from '../support/released-worker.ts';
import { withServer } from '../support/server.ts';

async function firstRelease(): Promise<WorkerCode> {
  return { script: releasedScript('worker.js'), compatibility: await readCompatibility() };
}

it('the first release refuses a log with packed rows, and the current version still reads it', async () => {
  let release = buildWorker;
  await withServer({ worker: () => release() }, async (server) => {
    const restartAs = async (next: typeof release) => {
      release = next;
      await server.restart();
      return new Gateway(server.url);
    };
    const values = Array.from({ length: 10 }, (_, at) => `${at}`.padEnd(at * 200, '.'));
    const writer = new Gateway(server.url);
    for (const [at, value] of values.entries())
      expect(await writer.put(`log-forms/${at}`, value)).toMatchObject({ acknowledged: true });
    await membersInSync(writer);
    writer.close();

    const refused = await restartAs(firstRelease);
    await expect(refused.range({ key: 'log-forms/0' })).rejects.toThrow();
    expect(await refused.put('log-forms/0', 'lost')).toMatchObject({ acknowledged: false });
    await expect
      .poll(async () => (await refused.status()).members)
      .toMatchObject(Array(3).fill({ error: expect.stringContaining('storage has schema 3') }));
    refused.close();

    const reader = await restartAs(buildWorker);
    const { kvs } = await reader.range({ key: 'log-forms/', end: prefixEnd('log-forms/') });
    expect(kvs.map(({ value }) => value.toString())).toEqual(values);
    reader.close();
  });
});
