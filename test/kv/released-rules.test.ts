/** Log entries that a release may have stored, for each rules version (released/make.ts and make-logs.ts). */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { expect, test } from 'vitest';
import { rulesVersionOf } from '../../src/kv/common/batch.ts';
import { readRecording } from '../e2e/released/packed.ts';
import { hashOf, type RecordedLog } from './released/results.ts';
import { Machine } from './support.ts';

test('entries of rules 1 to 6 have the same results as when they were released', () => {
  const file = gunzipSync(readFileSync(join(import.meta.dirname, 'released', 'entries.txt.gz')));
  const machine = new Machine();
  const versions = new Set<number>();
  for (const [at, line] of file.toString().split('\n').entries()) {
    const [hash, data = ''] = line.split(' ');
    const entry = Buffer.from(data, 'base64');
    const rules = rulesVersionOf(entry);
    versions.add(rules);
    const name = `entry ${at + 1}, of rules ${rules}`;
    expect(`${name}: ${hashOf(machine.applyEntry(entry))}`).toBe(`${name}: ${hash}`);
  }
  expect([...versions]).toEqual([1, 2, 3, 4, 5, 6]);
});

const logs: RecordedLog[] = JSON.parse(
  readRecording('logs-0.13.0.json', join(import.meta.dirname, 'released')).toString(),
);

function replay({ name, entries, state }: RecordedLog): Machine {
  const machine = new Machine();
  for (const [at, { data, results }] of entries.entries()) {
    const applied = machine.applyEntry(Buffer.from(data, 'base64'));
    expect(hashOf(applied), `${name}, entry ${at + 1}`).toBe(results);
  }
  expect(machine.hash(), name).toBe(state);
  return machine;
}

test('entries of rules 7 to 21 have the same results, and leave the same state, as in 0.13.0', () => {
  const versions = logs.flatMap((log) => replay(log).entries.map(rulesVersionOf));
  expect(new Set(versions)).toEqual(new Set(Array.from({ length: 15 }, (_, at) => 7 + at)));
});

test('a command that was refused for its rules and proposed again is replayed once', () => {
  const log = logs.find(({ name }) => name === 'second proposals') ?? expect.unreachable();
  expect(replay(log).contents()).toEqual(['commit=1', 'increment=1', 'update=1']);
});
