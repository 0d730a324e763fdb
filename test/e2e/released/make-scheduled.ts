/**
 * Runs an application on a released version until it has scheduled calls in every state, and saves its data directory.
 * It then lets the release finish those calls. released-scheduled.test.ts expects the same results from the current code.
 * The fixture of 0.13.0 comes from db3db795a.
 *
 *   git worktree add --detach ../released db3db795a && (cd ../released && npm install)
 *   node test/e2e/released/make-scheduled.ts ../released 0.13.0
 */
import { mkdtempDisposableSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { type Call, filesIn, send, until, variables } from './deployment.ts';
import { writeRecording } from './packed.ts';
import {
  application,
  callsOf,
  dueMs,
  finishCalls,
  open,
  type ScheduledDeployment,
  tenants,
} from './scheduled.ts';
import { workerAt } from './worker-at.ts';

const [, , checkout, version] = process.argv;
if (!checkout || !version) throw new Error('Usage: make-scheduled.ts CHECKOUT VERSION');
const release = resolve(checkout);
const { withServer }: typeof import('../../support/server.ts') = await import(
  join(release, 'test/support/server.ts')
);

async function fill(url: string) {
  async function succeed(...call: Call): Promise<Response> {
    const response = await send(url, call);
    if (!response.ok) throw new Error(`${call[1]}: ${await response.text()}`);
    return response;
  }
  const schedule = (tenant: string, calls: unknown[][]) =>
    succeed('POST', '/schedule', { tenant, calls });
  const ofBothKinds = (input: object | null, options: object) =>
    ['release', 'notify'].map((name) => [name, input, options]);

  for (const name of ['shop', 'origin', 'emptied'])
    await succeed('PUT', `/admin/tenants/${name}`, {});
  await schedule('emptied', ofBothKinds(null, { id: 'done' }));
  await schedule('origin', ofBothKinds({ seat: 'A1' }, { id: 'inherited', after: '1h' }));
  await succeed('POST', '/admin/tenants/origin/clone', { as: 'copy' });
  await schedule('shop', [
    ...ofBothKinds({ buyer: 'Zoë' }, { id: 'waiting for an hour', after: '1h' }),
    ...ofBothKinds(null, { id: 'later', after: '90d' }),
    ...ofBothKinds(null, { id: 'monthly', after: '1h', every: '30d' }),
    ...ofBothKinds({ is: 'failing' }, { id: 'between-attempts' }),
    ...ofBothKinds({ is: 'hopeless' }, { id: 'set-aside' }),
    ...ofBothKinds({ is: 'hopeless' }, { id: 'failed-period', after: '1s', every: '30d' }),
    ['notify', { is: 'hanging' }, { id: 'running' }],
    ['notify', { is: 'hanging' }, { id: 'replaced' }],
  ]);
  const shop = open(url, 'shop');
  // The pause after the third attempt outlasts the rest of the recording.
  for (const name of ['release', 'notify'])
    await until(async () => (await shop.scheduled.get(name, 'between-attempts'))?.attempts === 3);
  await schedule('shop', [['notify', { second: true }, { id: 'replaced' }]]);

  const lists = tenants.map(async (name) => [name, await callsOf(open(url, name))] as const);
  const calls = Object.fromEntries(await Promise.all(lists));
  const snapshot = await (await succeed('GET', '/t/shop/v1/snapshot')).bytes();
  return { calls, snapshot: snapshot.toBase64(), recordedAtMs: Date.now() };
}

using directory = mkdtempDisposableSync(join(tmpdir(), 'quorate-released-'));
const serverAt = (timeMs: number, isRepaired: boolean) => ({
  dataDir: directory.path,
  env: variables,
  worker: () => workerAt(timeMs, application(isRepaired), release),
});
const filled = await withServer(serverAt(Date.now(), false), ({ url }) => fill(url));
const { 'workerd.log': _, ...files } = filesIn(directory.path);
const results = await withServer(serverAt(filled.recordedAtMs + dueMs, true), ({ url }) =>
  finishCalls(url, filled.recordedAtMs),
);
const deployment: ScheduledDeployment = { ...filled, files, results };
writeRecording(`scheduled-${version}.json`, JSON.stringify(deployment));
