/**
 * `npm run bench:etcd-snapshot`: the time and the peak memory of `quorate restore` for a large etcd snapshot, and of
 * `quorate snapshot --format etcd` for the way back. Measures the built command, so run `npm run build` first.
 * Needs five times the snapshot's size in the temporary directory.
 *
 *   --megabytes 1024   size of the snapshot file
 *   --value 3500       bytes of each value; every key is written once, and every tenth has a lease
 *   --members 1
 */
import { createHash, randomBytes } from 'node:crypto';
import { fstatSync, mkdtempSync, rmSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { BoltWriter } from '../etcd/node/etcd-file/bolt-writer.ts';
import { piecesOf } from '../etcd/node/etcd-file/files.ts';
import { buckets } from '../etcd/node/etcd-file/schema.ts';
import { leaseOf, rowOf } from '../test/etcd/etcd-file/support.ts';
import { withServer } from '../test/support/server.ts';
import { measure } from './support/command.ts';

/** Returns the number of keys. */
async function generate(path: string, bytes: number, valueBytes: number): Promise<number> {
  await using file = await open(path, 'w+');
  const bolt = new BoltWriter(file.fd);
  for (const name of Object.values(buckets)) bolt.bucket(name);
  bolt.bucket(buckets.lease).add(leaseOf(1n, 86_400n));
  const value = randomBytes(valueBytes);
  let keys = 0;
  for (; keys % 1_000 !== 0 || fstatSync(file.fd).size < bytes; keys += 1) {
    const revision = 2 + keys;
    const key = `/registry/pods/namespace-${keys % 100}/pod-${keys}`;
    const put = { value, created: revision, version: 1, lease: keys % 10 === 0 ? 1n : 0n };
    bolt.bucket(buckets.key).add(rowOf({ revision, sub: 0, key, put }));
  }
  const databaseBytes = bolt.finish();
  const hash = createHash('sha256');
  for await (const piece of piecesOf(file, databaseBytes)) hash.update(piece);
  await file.write(hash.digest(), 0, 32, databaseBytes);
  return keys;
}

const { values } = parseArgs({
  options: {
    megabytes: { type: 'string', default: '1024' },
    value: { type: 'string', default: '3500' },
    members: { type: 'string', default: '1' },
  },
});
const directory = mkdtempSync(join(tmpdir(), 'quorate-bench-'));
try {
  const path = join(directory, 'snapshot.db');
  const keys = await generate(path, Number(values.megabytes) * 1024 * 1024, Number(values.value));
  console.log(`${values.megabytes} MiB with ${keys} keys of ${values.value} bytes`);
  await withServer({ members: Number(values.members) as 1 | 3 | 5 }, async ({ url }) => {
    await measure(url, ['restore', path]);
    const response = await fetch(`${url}/t/bench/v3/kv/range`, {
      method: 'POST',
      body: JSON.stringify({ key: btoa('/'), range_end: btoa('0'), count_only: true }),
    });
    const body = await response.text();
    if (JSON.parse(body).count !== String(keys)) throw new Error(`keys are missing: ${body}`);
    rmSync(path);
    await measure(url, ['snapshot', path, '--format', 'etcd']);
  });
} finally {
  rmSync(directory, { recursive: true, force: true });
}
