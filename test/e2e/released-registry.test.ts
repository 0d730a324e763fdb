// @module-tag long
/** A registry that starts with rules 19, while members and routers run 0.8.0, which never creates such a registry. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { MemberStatus } from '../../src/common/protocol/member.ts';
import { mixedWorker, type Stage } from '../support/mixed-worker.ts';
import { withServer } from '../support/server.ts';
import { waits } from '../support/waits.ts';
import { type Call, send, until, variables } from './released/deployment.ts';

const rolledBack: Stage = { released: [1, 2, 3], router: 'released' };

/** Repeats a request that returns 503 or 504. */
async function succeed(url: string, ...call: Call) {
  const { ok, text } = await vi.waitUntil(async () => {
    const response = await send(url, call);
    const text = await response.text();
    return response.status < 503 && { ok: response.ok, text };
  }, waits.job);
  expect(ok, text).toBe(true);
  return JSON.parse(text);
}

const namesAt = async (url: string) =>
  (await succeed(url, 'GET', '/admin/tenants')).items.map(({ name }: { name: string }) => name);

it('0.8.0 follows, leads and opens a new registry with daily reports, and restores its backup', async () => {
  const BACKUP_TO = mkdtempSync(join(tmpdir(), 'quorate-registry-'));
  onTestFinished(() => rmSync(BACKUP_TO, { recursive: true }));
  const env = {
    API_TOKEN: variables.API_TOKEN,
    USAGE_REPORTS: 'daily',
    BACKUP_TO,
    BACKUP_EVERY: '1d',
  };
  let stage: Stage = { released: [2, 3], router: 'present' };
  const worker = () => mixedWorker('0.8.0', stage);
  const names: string[] = [];

  await withServer({ env, worker }, async (server) => {
    const call = (...request: Call) => succeed(server.url, ...request);
    const rules = async () =>
      (await call('GET', '/t/_system/v1/status')).members.map(
        (member: MemberStatus) => member.rules?.applied,
      );
    const signUp = async (name: string) => {
      await call('PUT', `/admin/tenants/${name}`, { size: 1 });
      await call('PUT', `/t/${name}/v1/kv/owner`, name);
      names.push(name);
      expect(await namesAt(server.url)).toEqual(names);
      await expect.poll(rules).toEqual([19, 19, 19]);
    };
    const deploy = (next: Stage) => {
      stage = next;
      return server.restart();
    };
    await signUp('a');
    await deploy({ released: [1], router: 'released' });
    await signUp('b');
    await deploy(rolledBack);
    await signUp('c');

    await deploy({ released: [], router: 'present' });
    const isRoundOver = async () =>
      (await call('GET', '/admin/backups/status')).schedule.next_round_at !== null;
    await until(isRoundOver);
    await call('POST', '/admin/backups');
    await until(isRoundOver);
  });

  stage = rolledBack;
  await withServer({ env, worker }, async ({ url }) => {
    await succeed(url, 'POST', '/admin/restore', {});
    await until(async () => (await succeed(url, 'GET', '/admin/restore')).state === 'done');
    expect(await namesAt(url)).toEqual(names);
    for (const name of names)
      expect((await succeed(url, 'GET', `/t/${name}/v1/kv/owner`)).value).toBe(`"${name}"`);
  });
}, 300_000);
