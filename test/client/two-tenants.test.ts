/** The recipe in docs/reference/regions-reference.md gives local reads and quick writes together, in virtual time. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { Deployment } from '../../bench/wan/deployment.ts';
import { connectAdmin } from '../../client/entries/admin.ts';
import { type Client, connect } from '../../client/index.ts';

const section = readFileSync('docs/reference/regions-reference.md', 'utf8').split(
  '### Local reads with quick writes',
)[1];
const [setup, use] = [...(section ?? '').matchAll(/```js\n([\s\S]*?)```/g)].map(([, code]) => code);

async function run(code: string | undefined, given: object) {
  const source = `export default async ({ ${Object.keys(given)} }) => {\n${code}\n}`;
  const { default: program } = await import(`data:text/javascript,${encodeURIComponent(source)}`);
  return () => program(given);
}

test('readers of flags in Asia do not slow down counters in Europe', { tags: 'long' }, async () => {
  const deployment = new Deployment(1);
  const { world } = deployment;
  const common = { connect, connectAdmin, token: 'secret' };
  await world.settle((await run(setup, { ...common, service: deployment.admin }))());
  await world.pass(60_000);
  const open = async (region: 'apac' | 'weur') => {
    const given = { ...common, service: deployment.newRouter(region) };
    return world.settle<Record<'flags' | 'counters', Client>>(
      (await run(`${use}\nreturn { flags, counters };`, given))(),
    );
  };
  const msOf = async (call: Promise<unknown>) => {
    const startedMs = world.now;
    await world.settle(call);
    return world.now - startedMs;
  };
  const [asia, europe] = [await open('apac'), await open('weur')];
  for (let n = 0; n < 3; n += 1) await world.settle(asia.flags.get('checkout'));
  expect(await msOf(europe.counters.increment('orders'))).toBeLessThan(50);
  expect(await msOf(asia.flags.get('checkout'))).toBeLessThan(10);
  expect(await msOf(europe.flags.put('checkout', false))).toBeGreaterThan(200);
});
