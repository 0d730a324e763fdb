/** The reader refuses a damaged file with a message, whatever the damage is. */
import { appendFile } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { header, meta, metaChecksum, pageKinds } from '../../../etcd/node/etcd-file/bolt-format.ts';
import { openScratchFile } from '../../../etcd/node/etcd-file/files.ts';
import { changesPerRevisionMax, EtcdSnapshot } from '../../../etcd/node/etcd-file/read.ts';
import { quorateFileOf } from '../../../etcd/node/etcd-file/to-quorate.ts';
import { BadSnapshot } from '../../../src/backup/format.ts';
import { maxRequestBytes } from '../../../src/common/protocol/limits.ts';
import { Random } from '../../support/random.ts';
import {
  type Buckets,
  convert,
  databaseOf,
  leaseOf,
  openBytes,
  randomHistory,
  rowKey,
  rowOf,
  userOf,
  withChecksum,
} from './support.ts';

afterEach(() => vi.restoreAllMocks());

/** The message of the refusal, or 'accepted'. Any other error fails the test. */
function outcomeOf(bytes: Buffer): Promise<string> {
  return convert(bytes).then(
    () => 'accepted',
    (error: unknown) => {
      if (error instanceof BadSnapshot) return error.message;
      throw error;
    },
  );
}

const refusalOf = async (buckets: Buckets) =>
  outcomeOf(await databaseOf({ key: [], meta: [], ...buckets }));

describe('a damaged file', () => {
  const pageBytes = 512;
  const edgeValues = [0, 1, 2, 3, 16, 0x7f, 0xffff, 0x7fffffff, 0xffffffff];

  function mutate(random: Random, original: Buffer): Buffer {
    const bytes = Buffer.from(original);
    const pages = bytes.length / pageBytes;
    const starts = Array.from({ length: pages }, (_, id) => id * pageBytes);
    // Most pages hold only parts of large values, where damage cannot mislead the reader.
    const nodes = starts.filter((at, id) => bytes.readUInt32LE(at) === id);
    for (let count = random.integer(1, 3); count > 0; count -= 1) {
      const node = random.pick(nodes);
      const field = node + 4 * random.integer(0, random.pick([7, 30]));
      const kind = random.integer(0, 4);
      if (kind === 0) bytes.writeUInt32LE(random.pick(edgeValues), field);
      if (kind === 1) bytes.writeUInt32LE(random.pick(nodes) / pageBytes, field);
      if (kind === 2) bytes.writeUInt8(random.integer(0, 255), node + random.integer(0, 200));
      if (kind === 3) bytes.copy(bytes, node + 8, random.pick(nodes) + 8, node + pageBytes);
      if (kind === 4) bytes.writeUInt32LE(random.pick(edgeValues), 4 * random.integer(4, 17));
    }
    // Otherwise the reader would never look at a damaged meta page.
    if (random.next() < 0.8) {
      bytes.writeBigUInt64LE(metaChecksum(bytes), meta.checksum);
      bytes.copy(bytes, pageBytes + header.bytes, header.bytes, meta.bytes);
    }
    return random.next() < 0.05 ? bytes.subarray(0, random.integer(0, bytes.length)) : bytes;
  }

  it.each([1, 2, 3, 4])(
    'is read or refused in bounded memory, seed %i',
    { tags: 'long' },
    async (seed) => {
      const random = new Random(seed);
      const { buckets } = randomHistory(random);
      const key = (buckets.key ?? []).filter(([, value]) => value.length < 1_000);
      const original = await databaseOf({ ...buckets, key }, pageBytes);
      const allocations = vi.spyOn(Buffer, 'allocUnsafe');
      const outcomes = new Set<string>();
      for (let round = 0; round < 250; round += 1) {
        const damaged = mutate(random, original);
        allocations.mockClear();
        outcomes.add((await outcomeOf(damaged)).replace(/\d+/g, 'N'));
        const sizes = allocations.mock.calls.map(([size]) => Number(size));
        expect(Math.max(0, ...sizes), `round ${round}`).toBeLessThanOrEqual(original.length);
        expect(sizes.reduce((sum, size) => sum + size, 0)).toBeLessThan(20 * original.length);
        if (round % 10 !== 0 || damaged.equals(original)) continue;
        const checksum = withChecksum(original).subarray(-32);
        expect(await outcomeOf(Buffer.concat([damaged, checksum]))).not.toBe('accepted');
      }
      // The mutations reach many different checks.
      expect(outcomes.size).toBeGreaterThan(6);
    },
  );

  it('is reported as truncated wherever it is cut', async () => {
    const file = withChecksum(await databaseOf(randomHistory(new Random(1)).buckets));
    for (const length of [20, 32, 100, 4096, 4096 + 32, 9_000, -4096, -33, -31, -1])
      expect(await outcomeOf(file.subarray(0, length)), `${length}`).toContain('truncated');
  });

  it('cannot keep the reader busy with branches that share an empty leaf', async () => {
    const key = Array.from({ length: 400 }, (_, at) =>
      rowOf({ revision: 2 + at, sub: 0, key: 'k' }),
    );
    const bytes = await databaseOf({ key, meta: [] }, pageBytes);
    const pages = Array.from({ length: bytes.length / pageBytes }, (_, id) => id * pageBytes);
    const branches = pages.filter(
      (at) => bytes.readUInt16LE(at + header.kind) === pageKinds.branch,
    );
    let child = 3;
    bytes.writeUInt16LE(0, child * pageBytes + header.count);
    for (const at of branches) {
      for (let element = 1; element <= bytes.readUInt16LE(at + header.count); element += 1)
        bytes.writeUInt32LE(child, at + 16 * element + 8);
      child = at / pageBytes;
    }
    expect(await outcomeOf(bytes)).toContain('its pages form a cycle');
  });

  it.each([0, 1])('is read from the other meta page if page %i is invalid', async (id) => {
    const { buckets, revision } = randomHistory(new Random(1));
    const bytes = await databaseOf(buckets, 16_384);
    bytes.writeUInt8(0xff, id * 16_384 + meta.pageBytes);
    const snapshot = await openBytes(bytes);
    await snapshot.close();
    expect(snapshot).toMatchObject({ revision, hasInvalidMeta: true });
  });
});

it('refuses a file that changes while it is read', async () => {
  const file = await openScratchFile();
  await appendFile(file, await databaseOf({ key: [], meta: [] }));
  const snapshot = await EtcdSnapshot.open(file);
  await appendFile(file, Buffer.alloc(4096));
  await expect(buffer(quorateFileOf(snapshot))).rejects.toThrow('changed while it was being read');
  await snapshot.close();
});

it('refuses the database of another program', async () => {
  expect(await outcomeOf(await databaseOf({ logs: [] }))).toContain('is not an etcd snapshot');
});

it('reports which limit a file exceeds', { tags: 'long' }, async () => {
  const large = (bytes: number) => {
    const put = { value: Buffer.alloc(bytes - 3), created: 2, version: 1, lease: 0n };
    return { key: [rowOf({ revision: 2, sub: 0, key: 'big', put })] };
  };
  expect(await refusalOf(large(maxRequestBytes))).toBe('accepted');
  expect(await refusalOf(large(maxRequestBytes + 1))).toContain('key "big" has 1572865 bytes');
  expect(await refusalOf({ key: [[rowKey(2 ** 50), Buffer.of()]] })).toContain('only revisions up');
  expect(await refusalOf({ authUsers: [userOf('\xff', null, [])] })).toContain('is not UTF-8');
  const [, tombstone] = rowOf({ revision: 2, sub: 0, key: 'k' });
  const key = Array.from(
    { length: changesPerRevisionMax + 1 },
    (_, sub) => [rowKey(2, sub, true), tombstone] as const,
  );
  expect(await refusalOf({ key })).toContain('revision 2 changes more than 131072 keys');
});

it('replaces a TTL of 0 and an empty password hash, which have other meanings in Quorate', async () => {
  const buckets = { key: [], meta: [], lease: [leaseOf(1n, 0n)], authUsers: [userOf('a', '', [])] };
  const snapshot = await openBytes(await databaseOf(buckets));
  await snapshot.close();
  expect(snapshot.leases).toEqual([{ id: 1n, ttl: 2 }]);
  expect(snapshot.users[0]?.passwordHash).not.toBe('');
});
