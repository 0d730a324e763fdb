// @module-tag long
/** A template's store serves the admin API after the change in docs/reference/worker.md. */
import { readFileSync } from 'node:fs';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { expect, it, onTestFinished } from 'vitest';
import { workerBuild } from '../../../scripts/build-worker.ts';

it('the store serves /admin and /v1 only with the token', async () => {
  const [line = ''] =
    /export default serviceAt.*/.exec(readFileSync('docs/reference/worker.md', 'utf8')) ?? [];
  const contents = readFileSync('examples/frameworks/sveltekit/store/worker.ts', 'utf8')
    .replace('{ tenantServiceAt }', '{ serviceAt, tenantServiceAt }')
    .replace(/.*\n$/, line);
  const { outputFiles } = await build({
    ...workerBuild,
    stdin: { contents, loader: 'ts', resolveDir: workerBuild.absWorkingDir },
    alias: { 'quorate/worker': './src/worker.ts' },
  });
  const miniflare = new Miniflare(
    convertV4MiniflareOptions({
      modules: true,
      script: outputFiles[0]?.text ?? '',
      compatibilityDate: '2026-11-17',
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
      bindings: { QUORATE_API_TOKEN: 'sesame' },
    }),
  );
  onTestFinished(() => miniflare.dispose());
  const statusOf = async (path: string, headers = {}) =>
    (await miniflare.dispatchFetch(`http://store/admin-api${path}`, { headers })).status;
  for (const path of ['/admin/tenants', '/v1/kv?prefix=']) {
    expect(await statusOf(path)).toBe(401);
    expect(await statusOf(path, { authorization: 'Bearer sesame' })).toBe(200);
  }
});
