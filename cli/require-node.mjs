/** This file is plain JavaScript without new syntax or APIs, because it must load on an unsupported Node. */
import { readFileSync } from 'node:fs';

/** Exits if this Node is older than `engines.node` in package.json, which has the form ">=MAJOR". */
export function requireNode() {
  // The path is also right in the built packages, where this code is in dist/.
  const { engines } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
  const required = Number(engines.node.replace('>=', ''));
  const running = process.versions.node;
  if (Number.parseInt(running, 10) >= required) return;

  console.error(
    `Quorate requires Node.js ${required} or later, but this is ${running}. ` +
      'Install a newer version from https://nodejs.org, then run your command again.',
  );
  process.exit(1);
}
