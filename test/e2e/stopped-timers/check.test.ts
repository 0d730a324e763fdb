// @module-tag long
/** The tests' servers report stopped timers while they serve, but not while they shut down. */
import { once } from 'node:events';
import { request } from 'node:http';
import { expect, it } from 'vitest';
import { readCompatibility } from '../../../scripts/build-worker.ts';
import { Program } from '../../support/program.ts';
import { startServer } from '../../support/server.ts';

const fault = 'onEmpty() can only be called once at a time';
const report = `workerd may have stopped an object's timers: ${fault}`;

/** A POST logs the fault when its body ends. */
const script = `export class RaftNode {}
  export default { async fetch(request) {
    if (request.method === 'POST') {
      console.log('reading');
      await request.text();
      console.log('${fault}');
    }
    return new Response();
  } };`;
const worker = async () => ({ script, compatibility: await readCompatibility() });

it('a server reports a fault from before a restart', async () => {
  const server = await startServer({ worker });
  await fetch(server.url, { method: 'POST', body: 'a' });
  await expect.poll(server.log).toContain(fault);
  await server.restart();
  await expect(server.stop()).rejects.toThrow(report);
});

it.each(['restart', 'terminate'] as const)(
  'a server ignores the same line during %s()',
  async (end) => {
    const server = await startServer({ worker });
    const post = request(server.url, { method: 'POST', agent: false });
    post.write('a');
    await expect.poll(server.log).toContain('reading');
    await Promise.all([server[end](), once(post.end(), 'response')]);
    await expect.poll(server.log).toContain(fault);
    await expect(server.stop()).resolves.toBeUndefined();
  },
);

/** Prints `lines`, and then the fault when it gets SIGTERM. */
async function programThatPrints(...lines: string[]): Promise<Program> {
  const source = `process.on('SIGTERM', () => { console.log('${fault}'); process.exit(); });
    setInterval(() => {}, 1000);
    console.log(${JSON.stringify([...lines, 'ready'].join('\n'))});`;
  const program = Program.start('--eval', { args: [source] });
  await program.waitForOutput(/ready/);
  return program;
}

const restart = ['Restarting workerd to load certificates', fault, 'workerd has restarted'];

it('a program reports a fault between two restarts', async () => {
  const program = await programThatPrints(...restart, fault, ...restart);
  await expect(program.stop('SIGTERM')).rejects.toThrow(report);
});

it('a program ignores the same line during a restart or a shutdown', async () => {
  const program = await programThatPrints(...restart);
  expect(await program.stop('SIGTERM')).toBe(0);
  expect(program.printed()).toContain(`ready\n${fault}`);
});
