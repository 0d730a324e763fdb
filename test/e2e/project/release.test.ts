/** `npm run release` in a small repository, where a script stands in for the package tests. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

const packages = ['quorate', 'quorate-client', 'quorate-worker'];
const tarballs = packages.map((name) => `${name}-1.2.3.tgz`);
const report = (status: string) =>
  JSON.stringify({
    testResults: packages.map((name) => ({
      assertionResults: [{ ancestorTitles: [`the package ${name}`], status }],
    })),
  });
const pack = (status: string) =>
  `cd "$PACK_DESTINATION"; touch ${tarballs.join(' ')}; echo '${report(status)}' > report.json`;

let root: string;
const filesIn = (name: string) =>
  existsSync(join(root, name)) ? readdirSync(join(root, name)).sort() : [];

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'quorate-release-'));
  for (const file of ['scripts/release.ts', 'self-hosted/node/serving/guard.ts'])
    cpSync(join(import.meta.dirname, '..', '..', '..', file), join(root, file));
  writeFileSync(join(root, 'package.json'), '{"version":"1.2.3","type":"module"}');
  for (const name of ['node_modules/.bin', 'tmp']) mkdirSync(join(root, name), { recursive: true });
  execFileSync('git', ['init', '--quiet'], { cwd: root });
  writeFileSync(join(root, '.gitignore'), '/*\n!/*.md\n');
});
afterEach(() => rmSync(root, { recursive: true, force: true }));

function release(vitest: string) {
  writeFileSync(join(root, 'node_modules/.bin/vitest'), `#!/bin/sh\n${vitest}\n`, { mode: 0o755 });
  const env = { ...process.env, TMPDIR: join(root, 'tmp') };
  const child = spawn(process.execPath, ['scripts/release.ts'], { cwd: root, env });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (output += data));
  // The output closes only after every process that has inherited it has exited.
  const done = once(child, 'close').then(([status]) => ({ status, output }));
  return { child, done, output: () => output };
}

it('saves the tested tarballs, and warns about uncommitted changes', async () => {
  const clean = await release(pack('passed')).done;
  expect(clean).toEqual({ status: 0, output: expect.not.stringContaining('uncommitted') });
  writeFileSync(join(root, 'draft.md'), '');
  const dirty = await release(pack('passed')).done;
  expect(dirty).toEqual({ status: 0, output: expect.stringMatching(/uncommitted.*\n.*draft.md/) });
  expect(filesIn('release')).toEqual(tarballs);
});

it.each([
  ['fail', `${pack('failed')}; exit 1`],
  ['are skipped', pack('skipped')],
])("deletes an earlier run's tarballs if the tests %s", async (_, vitest) => {
  mkdirSync(join(root, 'release'));
  for (const file of tarballs) writeFileSync(join(root, 'release', file), '');
  const { status, output } = await release(vitest).done;
  expect([status, output]).toEqual([1, expect.stringContaining('No release was prepared')]);
  expect(filesIn('release')).toEqual([]);
});

it.each(['SIGINT', 'SIGTERM'] as const)(
  'leaves no process or file behind on %s',
  async (signal) => {
    const run = release(
      `${pack('passed')}; mkdir "$TMPDIR/installed"; sleep 600 & echo ready; wait`,
    );
    await expect.poll(run.output).toContain('ready');
    run.child.kill(signal);
    expect(await run.done).toEqual({ status: 1, output: expect.stringContaining('interrupted') });
    expect([filesIn('release'), filesIn('tmp')]).toEqual([[], []]);
  },
);
