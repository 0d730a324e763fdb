// @module-tag long
/** Reports on the emulated Cloudflare, where each object runs either today's Worker or that of 0.7.0. */
import { transformSync } from 'esbuild';
import { afterEach, expect, onTestFinished, test } from 'vitest';
import { type Bundle, bundleFile, compile } from '../../bench/app/bundle.ts';
import { Cloud } from '../../bench/app/cloud.ts';
import { isUpToDate } from '../../src/backup/rule.ts';
import { dayMs } from '../../src/common/util/parse-time.ts';
import { restoreClock } from '../support/real-clock.ts';
import { releasedScript } from '../support/released-worker.ts';

afterEach(restoreClock);

const hourMs = 3_600_000;
const current = await bundleFile('src/index.ts');
const released = compile(transformSync(releasedScript('worker-0.7.0.js'), { format: 'cjs' }).code);
const [all, none] = [/./, /^$/];

/** `old` matches the objects that run 0.7.0 when they next wake. The router always runs it. */
async function deploy(USAGE_REPORTS: string, old: RegExp) {
  const versions = { old };
  const bundle: Bundle = (globals) => {
    const classes = new Map<Bundle, unknown>();
    function RaftNode(state: { id: { name: string } }, env: object) {
      const code = versions.old.test(state.id.name) ? released : current;
      if (!classes.has(code)) classes.set(code, code(globals).RaftNode);
      return Reflect.construct(classes.get(code) as typeof Object, [state, env]);
    }
    return { RaftNode };
  };
  const vars = { USAGE_REPORTS, ALLOW_ROLLBACK_TO: '0.7.0', API_TOKEN: 'secret', MEMBERS: '1' };
  const cloud = new Cloud({ bundle, classes: { RAFT_NODE: 'RaftNode' }, vars });
  onTestFinished(() => cloud.close());
  const { world } = cloud;
  await world.pass(dayMs - (Date.now() % dayMs));
  const router = cloud.newIsolate('weur', released);
  const send = async (method: string, path: string, body: string | null = null) => {
    const headers = { authorization: 'Bearer secret' };
    const response = await world.settle(router(path, { method, headers, body }));
    const text = await world.settle(response.text());
    expect(response.ok, text).toBe(true);
    await world.pass(120_000);
    return text;
  };
  const write = async () => JSON.parse(await send('PUT', '/t/acme/v1/kv/a', '1')).revision;
  const listed = async () => {
    const { usage } = JSON.parse(await send('GET', '/admin/tenants/acme'));
    return { revision: usage.revision, atMs: Date.parse(usage.reported_at) };
  };
  const countedYesterday = async () =>
    JSON.parse(await send('GET', '/admin/usage?from=yesterday&to=yesterday')).items[0].requests;
  await send('PUT', '/admin/tenants/acme', '{"size":3}');
  return { versions, world, send, write, listed, countedYesterday };
}

test.for([
  ['continuous', /^_system/],
  ['daily', /^_system/],
  ['daily', /^acme/],
] as const)('%s reports arrive while %s runs 0.7.0', async ([schedule, old]) => {
  const { world, write, listed, countedYesterday } = await deploy(schedule, old);
  let revision = 0;
  for (let n = 0; n < 3; n += 1) revision = await world.pass(2 * hourMs).then(write);
  await world.pass(dayMs);
  expect([await countedYesterday(), (await listed()).revision]).toEqual([3, revision]);
});

test('a day with upgrades and a rollback is counted once, and reported at night', async () => {
  const { versions, world, write, countedYesterday } = await deploy('daily', all);
  for (const old of [all, none, all, none]) {
    versions.old = old;
    await world.pass(1.4 * hourMs).then(write);
  }
  await world.pass(dayMs);
  expect(await countedYesterday()).toBe(4);
});

test('a write makes a snapshot outdated that was opened during a rollback', async () => {
  const { versions, world, send, write, listed } = await deploy('daily', all);
  versions.old = none;
  const revision = await write();
  await world.pass(3 * hourMs);
  versions.old = all;
  const backup = { revision, atMs: Date.now() };
  await send('GET', '/t/acme/v1/snapshot');
  versions.old = none;
  await write();
  expect(isUpToDate(await listed(), backup)).toBe(false);
});
