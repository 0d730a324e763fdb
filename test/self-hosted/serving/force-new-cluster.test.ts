import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { saveCluster } from '../../../self-hosted/node/serving/cluster-file.ts';
import { useForceFlag } from '../../../self-hosted/node/serving/force-new-cluster.ts';

const nodes = [{ name: 'a', url: 'http://a:2380' }];
const cluster = { id: '1', secret: 's', token: 't', self: 'a', nodes, waitsFor: [] };
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'quorate-force-'));
  vi.spyOn(console, 'warn').mockReturnValue();
});
afterEach(() => {
  rmSync(directory, { recursive: true });
  vi.restoreAllMocks();
});

test('the flag acts once, until its record is deleted', () => {
  saveCluster(directory, cluster);
  expect([useForceFlag(directory), useForceFlag(directory)]).toEqual([true, false]);
  rmSync(join(directory, 'force-new-cluster.used'));
  expect(useForceFlag(directory)).toBe(true);
});

test('a node that joins with the flag has used it', () => {
  const fresh = join(directory, 'new');
  expect(useForceFlag(fresh)).toBe(false);
  saveCluster(fresh, cluster);
  expect(useForceFlag(fresh)).toBe(false);
});
