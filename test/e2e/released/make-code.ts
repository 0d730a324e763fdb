/**
 * Records the Worker, the client and the CLI of the last release, which test/support/released-*.ts load. The files
 * of 0.13.0 come from db3db795a. The older Workers create stored data for tests: worker-0.9.0 comes from dc6c1eb.
 *
 *   git worktree add --detach ../released db3db795a && (cd ../released && npm install)
 *   node test/e2e/released/make-code.ts ../released 0.13.0
 */

import { readdirSync } from 'node:fs';
import { resolve } from 'node:path';
import { type BuildOptions, build } from 'esbuild';
import { workerBuild } from '../../../scripts/build-worker.ts';
import { writeRecording } from './packed.ts';

const [, , checkout, version] = process.argv;
if (!checkout || !version) throw new Error('Usage: make-code.ts CHECKOUT VERSION');
const release = resolve(checkout);

async function bundle(contents: string, options: BuildOptions = {}): Promise<string> {
  const source = { absWorkingDir: release, stdin: { contents, resolveDir: release } };
  const built = await build({ ...workerBuild, ...source, minify: true, ...options });
  return built.outputFiles?.[0]?.text ?? '';
}

const specifier = (path: string) => JSON.stringify(resolve(release, path));
const entries = readdirSync(resolve(release, 'client/entries')).map((file) => `entries/${file}`);
const parts = {
  worker: () =>
    bundle("export * from './src/worker.ts'; export { default } from './src/worker.ts';"),
  client: () =>
    bundle(
      ['index.ts', ...entries]
        .map((path) => `export * from ${specifier(`client/${path}`)};`)
        .join(''),
    ),
  cli: () =>
    bundle(`import ${specifier('cli/main.ts')};`, {
      platform: 'node',
      packages: 'external',
      ignoreAnnotations: true,
    }),
};

for (const [name, bundled] of Object.entries(parts))
  writeRecording(`${name}-${version}.js`, await bundled());
