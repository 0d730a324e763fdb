// @module-tag long
/**
 * examples/config-store: the command that serves the page and starts a service. test/methods/browser opens
 * the page.
 */
import { readFileSync } from 'node:fs';
import { expect, it, vi } from 'vitest';
import { arePortsFree } from '../../../self-hosted/node/serving/free-port.ts';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';
import { startStubService } from '../../support/stub-service.ts';
import { waits } from '../../support/waits.ts';

it('one command serves the page and a service that allows its origin, and stops both', async () => {
  const program = Program.start('scripts/examples/config-store.ts', {
    env: { KV_URL: `http://127.0.0.1:${await freePort()}`, PAGE_PORT: '0' },
  });
  try {
    const page = await program.waitForOutput(/Open (http:\S+)\//);
    const service = await program.waitForOutput(/Started the service at (http:\S+)/);
    const index = await fetch(`${page}/`);
    expect(await index.text()).toContain('<script type="module" src="app.js">');
    expect(index.headers.get('content-security-policy')).toContain(`connect-src ${service};`);
    expect(await (await fetch(`${page}/settings.js`)).text()).toContain(service);
    expect(await (await fetch(`${page}/quorate.js`)).text()).toContain('connect');
    for (const path of ['/tsconfig.json', '/../main.ts', '/%2e%2e/main.ts', '/nothing'])
      expect((await fetch(page + path)).status).toBe(404);
    const watch = await fetch(`${service}/v1/kv?prefix=x`, { headers: { origin: page } });
    expect(watch.headers.get('access-control-allow-origin')).toBe(page);
    const { pid } = JSON.parse(readFileSync(`${program.dataDir}/workerd.json`, 'utf8'));
    expect(await program.stop('SIGTERM')).toBe(0);
    expect(() => process.kill(pid, 0)).toThrow('ESRCH');
  } finally {
    await program.stop('SIGKILL');
  }
});

it('a killed service is restarted, even if its port is temporarily in use', async () => {
  const program = Program.start('scripts/examples/config-store.ts', {
    env: { KV_URL: `http://127.0.0.1:${await freePort()}`, PAGE_PORT: '0' },
  });
  try {
    const port = Number(await program.waitForOutput(/Started the service at http:\S+:(\d+)/));
    await program.waitForOutput(/Open/);
    const pid = Number(await program.waitForOutput(/kill -9 (\d+)/));
    // The program is paused, so that it cannot restart the service before the port is taken.
    process.kill(program.pid, 'SIGSTOP');
    process.kill(pid, 'SIGKILL');
    await vi.waitUntil(() => arePortsFree([{ host: '127.0.0.1', port }]), waits.prompt);
    const other = await startStubService(port);
    process.kill(program.pid, 'SIGCONT');
    await program.waitForOutput(/Restarting it[\s\S]*address already in use/);
    await other.stop();
    const url = await program.waitForOutput(
      /address already in use[\s\S]*Started the service at (http:\S+)/,
    );
    expect((await fetch(`${url}/version`)).status).toBe(200);
  } finally {
    await program.stop('SIGKILL');
  }
});
