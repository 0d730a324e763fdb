// @module-tag long
/** The current code opens and runs the scheduled calls that a release stored (see released/make-scheduled.ts). */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { releasedText } from '../../support/released-worker.ts';
import { withServer } from '../../support/server.ts';
import { variables, writeFiles } from '../released/deployment.ts';
import {
  application,
  callsOf,
  dueMs,
  finishCalls,
  open,
  type ScheduledDeployment,
  tenants,
} from '../released/scheduled.ts';
import { workerAt } from '../released/worker-at.ts';

describe.each(['0.13.0'])('the scheduled calls of %s', (version) => {
  const { files, snapshot, recordedAtMs, calls, results }: ScheduledDeployment = JSON.parse(
    releasedText(`scheduled-${version}.json`),
  );
  /** A repeating call that has failed is listed with its failed period. The release showed the next one. */
  const listed = (tenant: string) =>
    (calls[tenant] ?? []).map((call): typeof call => {
      if (call.state !== 'failed' || !call.everyMs) return call;
      const failedAtMs = Date.parse(String(call.scheduledAt)) - Number(call.everyMs);
      return { ...call, scheduledAt: new Date(failedAtMs).toJSON() };
    });
  let dataDir: string;

  beforeEach(() => {
    dataDir = mkdtempSync(join(tmpdir(), 'quorate-released-'));
    writeFiles(files, dataDir);
  });

  afterEach(() => rmSync(dataDir, { recursive: true, force: true }));

  it('are listed in the same states, and a snapshot has them all', async () => {
    const states = Object.values(calls).flatMap((list) => list.map(({ state }) => state));
    expect(new Set(states)).toEqual(new Set(['waiting', 'running', 'failed', 'held']));
    // This Worker lists no function, so no call changes.
    const plain = "import router, { RaftNode as Member } from './src/index.ts';";
    const worker = () => workerAt(recordedAtMs, plain);
    await withServer({ dataDir, env: variables, worker }, async ({ url }) => {
      for (const tenant of tenants)
        expect(await callsOf(open(url, tenant)), tenant).toMatchObject(listed(tenant));

      const restored = await fetch(`${url}/t/restored/v1/restore`, {
        method: 'POST',
        headers: { authorization: `Bearer ${variables.API_TOKEN}` },
        body: Uint8Array.fromBase64(snapshot),
      });
      expect(restored.status, await restored.text()).toBe(201);
      const withoutStates = listed('shop').map(({ state: _, ...call }) => call);
      expect(await callsOf(open(url, 'restored'))).toMatchObject(withoutStates);
    });
  });

  it('run once each, with the idempotency keys that the release gives them', async () => {
    const worker = () => workerAt(recordedAtMs + dueMs, application(true));
    await withServer({ dataDir, env: variables, worker }, async ({ url }) => {
      expect(await finishCalls(url, recordedAtMs)).toEqual(results);
    });
  });
});
