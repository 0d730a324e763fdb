/** Bundles a Worker from the sources, so that each emulated isolate can load its own copy. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type BuildOptions, build } from 'esbuild';
import { workerBuild } from '../../scripts/build-worker.ts';

/** Runs a Worker's modules with these globals, and returns its exports. */
export type Bundle = (globals: Globals) => Record<string, unknown>;

export interface Globals {
  require(name: string): unknown;
  setTimeout(run: () => void, ms?: number): unknown;
  clearTimeout(timer: never): void;
  readonly performance: { now(): number };
}

async function bundle(input: BuildOptions): Promise<Bundle> {
  const { outputFiles } = await build({ ...workerBuild, ...input, write: false, format: 'cjs' });
  return compile(outputFiles[0]?.text ?? '');
}

export function compile(commonJs: string): Bundle {
  return new Function(
    '{ require, setTimeout, clearTimeout, performance }',
    `const module = {};\n(() => {${commonJs}})();\nreturn module.exports;`,
  ) as Bundle;
}

/** `path` is relative to the repository. */
export const bundleFile = (path: string) => bundle({ entryPoints: [path] });

export function bundleReadme({ batch = false } = {}): Promise<Bundle> {
  const resolveDir = workerBuild.absWorkingDir;
  const readme = readFileSync(join(resolveDir, 'README.md'), 'utf8');
  const source = /^`worker\.ts`:\s+```ts\n(.*?)^```/ms.exec(readme)?.[1];
  if (!source?.includes('openStore(env)')) throw new Error('README.md has no embedded worker.ts');
  const contents = batch
    ? source.replace('openStore(env)', "openStore(env, 'default', { batch: true })")
    : source;
  return bundle({ stdin: { contents, loader: 'ts', resolveDir } });
}
