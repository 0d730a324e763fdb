/** Bundles a Worker from the sources, so that each emulated isolate can load its own copy. */

import { type BuildOptions, build } from 'esbuild';
import { workerBuild } from '../../scripts/build-worker.ts';
import { sessionWorker } from '../../test/support/documented-workers.ts';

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

export function bundleSessions({ batch = false } = {}): Promise<Bundle> {
  const resolveDir = workerBuild.absWorkingDir;
  const source = sessionWorker();
  const opening = "openTenant(env, 'default', { ";
  if (!source.includes(opening)) throw new Error('the session Worker opens another store');
  const contents = batch ? source.replace(opening, `${opening}batch: true, `) : source;
  return bundle({ stdin: { contents, loader: 'ts', resolveDir } });
}
