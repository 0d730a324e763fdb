/** Runs the README's Worker from the source. package.test.ts runs it from the installed package. */
import { readFileSync } from 'node:fs';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { expect, it, onTestFinished } from 'vitest';
import { workerBuild } from '../../../scripts/build-worker.ts';

async function startReadmeWorker(): Promise<Miniflare> {
  const readme = readFileSync('README.md', 'utf8');
  const [, contents = ''] = /`worker\.ts`:\s+```ts\n(.*?)```/s.exec(readme) ?? [];
  const { outputFiles } = await build({
    ...workerBuild,
    stdin: { contents, loader: 'ts', resolveDir: workerBuild.absWorkingDir },
    alias: {
      'quorate/client': './src/client/index.ts',
      'quorate/client/rate-limit': './src/client/entries/rate-limit.ts',
      'quorate/worker': './src/worker.ts',
    },
  });
  const worker = new Miniflare(
    convertV4MiniflareOptions({
      modules: true,
      script: outputFiles[0]?.text ?? '',
      compatibilityDate: '2026-10-15',
      compatibilityFlags: ['enable_request_signal', 'global_fetch_strictly_public'],
      cf: false,
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
    }),
  );
  onTestFinished(() => worker.dispose());
  return worker;
}

it('the Worker of the README keeps a session, and limits each visitor', async () => {
  const worker = await startReadmeWorker();
  const url = await worker.ready;
  async function visit(ip: string, method: string, session = '') {
    const headers = { 'cf-connecting-ip': ip, 'x-session': session };
    const response = await fetch(url, { method, headers });
    return { status: response.status, text: await response.text() };
  }
  // On a busy machine, the group's creation can outlast the limiter's timeout.
  await expect.poll(() => visit('192.0.2.1', 'GET')).toMatchObject({ status: 401 });

  const ann = '192.0.2.2';
  const { text: session } = await visit(ann, 'POST');
  expect(await visit(ann, 'GET', session)).toEqual({ status: 200, text: '{"cart":[]}' });
  expect(await visit(ann, 'DELETE', session)).toMatchObject({ status: 200 });
  for (let count = 4; count <= 20; count += 1)
    expect(await visit(ann, 'GET', session)).toMatchObject({ status: 401 });
  expect(await visit(ann, 'GET', session)).toMatchObject({ status: 429 });
  expect(await visit('192.0.2.3', 'POST')).toMatchObject({ status: 200 });
});
