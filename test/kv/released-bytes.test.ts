/**
 * Members of two versions share a log and compare their hashes during an upgrade. A retry may reach
 * either version, so both must also compute the same hash for its request.
 */
import { join } from 'node:path';
import { afterEach, expect, test } from 'vitest';
import { readRecording } from '../e2e/released/packed.ts';
import { Fleet } from '../sim/fleet.ts';
import { restoreClock } from '../support/real-clock.ts';
import { collectBytes } from './released/bytes.ts';

afterEach(restoreClock);

test('log entries, stored responses, request hashes and snapshots have the same bytes as in 0.13.0', async () => {
  const file = readRecording('bytes-0.13.0.json', join(import.meta.dirname, 'released'));
  expect(await collectBytes(Fleet)).toEqual(JSON.parse(file.toString()));
});
