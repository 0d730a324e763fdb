/** The `quorate` command of the last release (test/e2e/released/make-code.ts), with today's dependencies. */
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readCompatibility } from '../../scripts/build-worker.ts';
import { releasedText, lastRelease as version } from './released-worker.ts';

/** Returns the path of the command's script. */
export async function installReleasedCli(directory: string): Promise<string> {
  const files = {
    // That package has been renamed since.
    'quorate.mjs': releasedText(`cli-${version}.js`).replaceAll(
      '"prom-client"',
      '"@prometheus-io/client"',
    ),
    'worker.js': releasedText(`worker-${version}.js`),
    'build.json': JSON.stringify({ version, compatibility: await readCompatibility() }),
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
  symlinkSync(join(import.meta.dirname, '../../node_modules'), join(directory, 'node_modules'));
  return join(directory, 'quorate.mjs');
}
