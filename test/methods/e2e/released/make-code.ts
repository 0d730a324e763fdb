/**
 * Bundles the Worker and the client of a release, which test/support/released-worker.ts and
 * released-client.ts load. The files of 0.5.0 come from b4dde91.
 *
 *   git worktree add --detach ../released v0.5.0 && (cd ../released && npm install)
 *   npx node test/methods/e2e/released/make-code.ts ../released 0.5.0
 */
import { readdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { workerBuild } from '../../../../scripts/build-worker.ts';

const [, , checkout, version] = process.argv;
if (!checkout || !version) throw new Error('Usage: make-code.ts CHECKOUT VERSION');
const release = resolve(checkout);

const entries = readdirSync(join(release, 'src/client/entries')).map((file) => `entries/${file}`);
const sources = {
  worker: "export * from './src/worker.ts'; export { default } from './src/worker.ts';",
  client: ['index.ts', ...entries].map((path) => `export * from './src/client/${path}';`).join(''),
};

for (const [name, contents] of Object.entries(sources)) {
  const stdin = { contents, resolveDir: release };
  const built = await build({ ...workerBuild, absWorkingDir: release, stdin, minify: true });
  const packed = gzipSync(built.outputFiles[0]?.contents ?? '', { level: 9 });
  writeFileSync(join(import.meta.dirname, `${name}-${version}.js.gz`), packed);
}
