// @module-tag nightly
/** `quorate/testing/faults` changes prototypes and fails tests, so its cases run in a Vitest of their own. */
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

interface Case {
  readonly title: string;
  readonly failureMessages: readonly string[];
}

it('faults work, end with their test, and fail a test in which they had no effect', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-rehearsals-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const report = join(directory, 'report.json');
  const args = [
    ...[
      'node_modules/vitest/vitest.mjs',
      'run',
      '--config=test/e2e/worker/rehearsals/vitest.config.js',
    ],
    ...['--root=.', '--no-cache', '--reporter=json', `--outputFile=${report}`],
  ];
  // The run exits with an error, because some cases must fail.
  await new Promise((resolve) => execFile(process.execPath, args, resolve));
  const cases: Case[] = JSON.parse(readFileSync(report, 'utf8')).testResults.flatMap(
    (file: { assertionResults: Case[] }) => file.assertionResults,
  );
  const failures = cases.flatMap(({ title, failureMessages }) =>
    failureMessages.map((message) => [title, message]),
  );
  expect(cases).toHaveLength(26);
  expect(failures).toEqual([
    ['fails: no write', expect.stringContaining('loseNextResponse() had no effect')],
    ['fails: a refused write', expect.stringContaining('loseNextResponse() had no effect')],
    ['fails: no call', expect.stringContaining('refuseNextCalls() had no effect')],
    ['fails: no refusal', expect.stringContaining('refuseNextCalls() had no effect')],
    ['fails: no election', expect.stringContaining('takeLeaderAway() had no effect')],
    ['fails: one member', expect.stringContaining('needs three members')],
  ]);
});
