// @module-tag long
/** `quorate serve` as a daemon: load balancer probes, SIGHUP and IPv6 clients. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { networkInterfaces } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';
import { waits } from '../../support/waits.ts';

const hasIpv6 = Object.values(networkInterfaces())
  .flat()
  .some((one) => one?.address === '::1');
const flags = ['--listen-client-urls', '--listen-client-http-urls', '--listen-metrics-urls'];
const ports: number[] = [];
let program: Program;

beforeAll(async () => {
  for (const _ of flags) ports.push(await freePort());
  const args = flags.flatMap((flag, at) => [flag, `http://0.0.0.0:${ports[at]}`]);
  program = Program.start(join('scripts', 'serve.ts'), { args, env: { API_TOKEN: 'sesame' } });
  await program.waitForOutput(/Metrics and health checks are at/);
}, 120_000);

afterAll(() => program.stop('SIGTERM'));

/** Returns the status of a request without any header. */
async function statusOf(host: string, port: number, path: string): Promise<string | undefined> {
  const socket = connect(port, host);
  socket.write(`GET ${path} HTTP/1.0\r\n\r\n`);
  const [data] = await once(socket, 'data');
  socket.destroy();
  return String(data).split(' ')[1];
}

async function expectAllToRespond(host: string): Promise<void> {
  for (const port of ports)
    await expect
      .poll(() => statusOf(host, port, '/health'), { timeout: waits.recovery })
      .toBe('200');
}

it('serves HTTP/1.0 without a Host header on every listener', () =>
  expectAllToRespond('127.0.0.1'));

it.runIf(hasIpv6)('accepts IPv6 clients on 0.0.0.0', () => expectAllToRespond('::1'));

it('keeps running after SIGHUP if it has no terminal', async () => {
  const workerd = JSON.parse(readFileSync(join(program.dataDir, 'workerd.json'), 'utf8'));
  for (const pid of [workerd.pid, program.pid]) process.kill(pid, 'SIGHUP');
  await program.waitForOutput(/Received SIGHUP and ignored it/);
  await expectAllToRespond('127.0.0.1');
});
