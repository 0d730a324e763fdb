// @module-tag nightly
// @module-tag linux
/** Three idle nodes, as `quorate serve` runs them, announce their outages. */
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';

function signalTree(pid: number, signal: NodeJS.Signals): void {
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? [];
  for (const child of children) signalTree(Number(child), signal);
  process.kill(pid, signal);
}

test('each outage causes one alert and one recovery', { timeout: 600_000 }, async () => {
  const alerts: string[][] = [];
  const pager = createServer(async (request, response) => {
    const { data } = (await json(request)) as { data: { name: string; attention: string[] } };
    if (data.name === '_system') alerts.push(data.attention);
    response.end();
  });
  await once(pager.listen(0, '127.0.0.1'), 'listening');
  const ALERT_URL = `http://127.0.0.1:${(pager.address() as AddressInfo).port}/`;
  const directory = mkdtempSync(join(tmpdir(), 'quorate-'));
  const freeUrl = async () => `http://127.0.0.1:${await freePort()}`;
  const peers = `a=${await freeUrl()},b=${await freeUrl()},c=${await freeUrl()}`;
  const running = new Map<string, Program>();
  const frozen = new Set<string>();
  const start = async (name: string) => {
    const url = await freeUrl();
    const args = ['--name', name, '--data-dir', join(directory, name), '--initial-cluster', peers];
    const env = { ALERT_URL, API_TOKEN: 'secret' };
    args.push('--listen-client-urls', url);
    running.set(name, Program.start('scripts/serve.ts', { args, env }));
    await running.get(name)?.waitForOutput(/is listening on/);
    return url;
  };
  const kill = (name: string) => running.get(name)?.stop('SIGKILL');
  const setFrozen = (name: string, isFrozen: boolean) => {
    frozen[isFrozen ? 'add' : 'delete'](name);
    signalTree((running.get(name) as Program).pid, isFrozen ? 'SIGSTOP' : 'SIGCONT');
  };
  onTestFinished(async () => {
    for (const name of frozen) setFrozen(name, false);
    await Promise.all([...running.values()].map((program) => program.stop('SIGTERM')));
    pager.close();
    rmSync(directory, { recursive: true });
  });
  const [url] = await Promise.all([...'abc'].map(start));
  const init = { method: 'PUT', headers: { authorization: 'Bearer secret' } };
  expect((await fetch(`${url}/admin/tenants/acme?timeout=30s`, init)).status).toBe(201);

  type Step = (name: string) => unknown;
  const noQuorum = ['silent-member', 'no-leader'];
  const outages: [names: string, begin: Step, end: Step, reasons: string[]][] = [
    ['a', kill, start, ['silent-member']],
    ['ab', kill, start, noQuorum],
    ['bc', (name) => setFrozen(name, true), (name) => setFrozen(name, false), noQuorum],
  ];
  for (const [names, begin, end, reasons] of outages) {
    await Promise.all([...names].map(begin));
    await expect.poll(() => alerts, { timeout: 60_000 }).toEqual([reasons]);
    await Promise.all([...names].map(end));
    await expect.poll(() => alerts, { timeout: 60_000 }).toEqual([reasons, []]);
    await sleep(15_000);
    expect(alerts.splice(0)).toHaveLength(2);
  }
});
