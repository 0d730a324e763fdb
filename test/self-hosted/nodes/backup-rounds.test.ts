// @module-tag nightly
/** Rounds of backups on three real nodes, while the interval and the nodes' versions change. `--rounds` simulates many more. */
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { backupsIn } from '../../../src/backup/saved.ts';
import { backupKey } from '../../support/backup-keys.ts';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';
import { installReleasedCli } from '../../support/released-cli.ts';
import { waits } from '../../support/waits.ts';

const names = ['a', 'b', 'c'];
/** The first round of a new schedule can begin a whole interval later. */
const round = { timeout: 60_000 + waits.job, interval: 500 };
const freeUrl = async () => `http://127.0.0.1:${await freePort()}`;

it('each write reaches its round, and an erasure leaves no backup', {
  timeout: 10 * waits.job,
}, async () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-rounds-'));
  const backups = join(directory, 'backups');
  const cli = await installReleasedCli(directory);
  const peers = `a=${await freeUrl()},b=${await freeUrl()},c=${await freeUrl()}`;
  const urls = [await freeUrl(), await freeUrl(), await freeUrl()];
  let programs: Program[] = [];
  const stop = () => Promise.all(programs.splice(0).map((program) => program.stop('SIGTERM')));
  onTestFinished(async () => {
    await stop();
    rmSync(directory, { recursive: true, force: true });
  });

  async function deploy(BACKUP_EVERY: string, released: readonly string[]) {
    await stop();
    const secrets = { API_TOKEN: 'secret', QUORATE_BACKUP_KEYS: backupKey(1).text };
    const env = { ...secrets, BACKUP_EVERY, BACKUP_TO: backups, USAGE_REPORTS: 'continuous' };
    programs = [];
    for (const [at, name] of names.entries()) {
      const flags = [
        ...['--name', name, '--data-dir', join(directory, name), '--initial-cluster', peers],
        ...['--listen-client-urls', String(urls[at]), '--listen-client-http-urls', await freeUrl()],
      ];
      programs.push(
        released.includes(name)
          ? Program.start(cli, { args: ['serve', ...flags], env })
          : Program.start('scripts/serve.ts', { args: flags, env }),
      );
    }
    await Promise.all(programs.map((program) => program.waitForOutput(/listening on/)));
  }

  const send = (method: string, path: string, body?: unknown) =>
    vi.waitFor(async () => {
      const headers = { authorization: 'Bearer secret', accept: 'application/json' };
      const init = { method, headers, body: JSON.stringify(body) ?? null };
      const response = await fetch(urls[0] + path, init);
      const text = await response.text();
      expect(response.ok, text).toBe(true);
      return JSON.parse(text);
    }, round);
  const filesOf = (name: string) =>
    existsSync(join(backups, name)) ? readdirSync(join(backups, name)) : [];
  const savedRevision = (tenant: string) =>
    backupsIn(filesOf(tenant).map((name) => ({ name, bytes: 0 })))[0]?.revision;

  /** An operator's request stands in for a round that is an hour or a day away. */
  async function writeAndBackUp(isRequested: boolean) {
    const tenants = ['app', 'gone'];
    const written: number[] = [];
    for (const name of tenants) written.push((await send('PUT', `/t/${name}/v1/kv/a`, 1)).revision);
    if (isRequested) {
      // The last release ignores a request that arrives during its round.
      const nextRound = async () =>
        (await send('GET', '/admin/backups/status')).schedule.next_round_at;
      await expect.poll(nextRound, round).not.toBeNull();
      await send('POST', '/admin/backups');
    }
    await expect.poll(() => tenants.map(savedRevision), round).toEqual(written);
  }

  await deploy('1d', ['b', 'c']);
  for (const name of ['app', 'gone']) await send('PUT', `/admin/tenants/${name}`, {});
  for (let count = 0; count < 2; count += 1) await writeAndBackUp(true);
  await deploy('1h', []);
  await writeAndBackUp(true);
  const { revision } = await send('PUT', '/t/app/v1/kv/a', 1);
  expect((await send('GET', '/admin/tenants/app?fresh=true')).usage.revision).toBe(revision);
  expect((await send('GET', '/admin/usage?id=app&fresh=true')).items[0].requests).toBeGreaterThan(
    0,
  );
  await deploy('1m', ['c']);
  await writeAndBackUp(false);
  await send('PUT', '/t/gone/v1/kv/a', 1);
  await send('POST', '/admin/backups');
  await send('POST', '/admin/erasures', { id: 'gone' });
  await expect.poll(() => filesOf('gone'), round).toEqual([]);
  const last = await send('PUT', '/t/app/v1/kv/a', 1);
  await expect.poll(() => savedRevision('app'), round).toBe(last.revision);
  await expect.poll(() => filesOf('gone'), round).toEqual([]);
});
