/**
 * Members of two versions share a log and compare their hashes during an upgrade. A retry may reach
 * either version, so both must also compute the same hash for its request.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { afterEach, expect, test } from 'vitest';
import { Fleet } from '../sim/fleet.ts';
import { restoreClock } from '../support/real-clock.ts';
import { collectBytes } from './released/bytes.ts';

afterEach(restoreClock);

test('log entries, stored responses, request hashes and snapshots have the same bytes as in 0.6.0', async () => {
  const file = readFileSync(join(import.meta.dirname, 'released', 'bytes-0.6.0.json.gz'));
  expect(await collectBytes(Fleet)).toEqual(JSON.parse(gunzipSync(file).toString()));
});
