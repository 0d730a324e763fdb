/** Selects the version of workerd that a child process and its descendants run. */
import { createRequire } from 'node:module';

const require = createRequire(import.meta.url);

/** `name` is the name or the absolute path of an installed copy of the package `workerd`. */
export function installedWorkerd(name: string) {
  const { version } = require(`${name}/package.json`) as { version: string };
  const preload = JSON.stringify(require.resolve('./preload.cjs'));
  const NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --require ${preload}`;
  return { version, env: { TEST_WORKERD: name, NODE_OPTIONS } };
}
