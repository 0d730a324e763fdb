// @module-tag long
/** A dependency's types can declare the globals of another runtime, whatever a tsconfig.json lists. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

const node = ['process.env', 'Buffer.alloc(1)', 'global.URL', 'setImmediate(() => {})'];
const workers = ['new WebSocketPair()'];
const browser = ['document.title'];
const probes = [...node, ...workers, ...browser];

it.each([
  ['src', workers],
  ['cli', node],
  ['client', browser],
  ['console', browser],
])('%s compiles only with the globals of its runtime', (project, expected) => {
  // The compiler looks for packages of types above this directory.
  const directory = mkdtempSync(resolve('node_modules/.probe-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const config = {
    extends: resolve(project, 'tsconfig.json'),
    compilerOptions: { incremental: false },
    files: ['probe.ts'],
  };
  writeFileSync(join(directory, 'tsconfig.json'), JSON.stringify(config));
  writeFileSync(join(directory, 'probe.ts'), probes.join(';\n'));
  const args = ['node_modules/typescript/bin/tsc', '-p', directory];
  const { stdout } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  expect(probes.filter((_, at) => !stdout.includes(`probe.ts(${at + 1},`))).toEqual(expected);
});
