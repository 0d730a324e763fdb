// @module-tag long
/**
 * An etcd snapshot is restored into the state machine and exported again. test/methods/etcd does the same
 * with a real etcd.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import {
  etcdFileOf,
  passwordWarningOf,
  warningsOf,
} from '../../../etcd/node/etcd-file/from-quorate.ts';
import { changesPerRevisionMax, revisionMax } from '../../../etcd/node/etcd-file/read.ts';
import { recordKinds } from '../../../etcd/node/etcd-file/schema.ts';
import { fileOf } from '../../../src/backup/chain.ts';
import { UserRecordSchema } from '../../../src/common/gen/auth_records_pb.js';
import { KeyValueSchema } from '../../../src/common/gen/mvcc_pb.js';
import { SnapshotChunkSchema } from '../../../src/common/gen/snapshot_pb.js';
import { maxRevision } from '../../../src/kv/common/position.ts';
import { authRulesVersion, migrationRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { kinds } from '../../../src/kv/state/records.ts';
import { compact, revoke, zero } from '../../kv/support.ts';
import { Random } from '../../support/random.ts';
import {
  type Buckets,
  bcryptHash,
  bucketsOf,
  compactionMark,
  databaseOf,
  leaseIds,
  leaseOf,
  newestAt,
  openBytes,
  randomHistory,
  restore,
  rowKey,
  rowOf,
  save,
  userOf,
  withChecksum,
} from './support.ts';

const seeds = Array.from({ length: 40 }, (_, at) => at + 1);
const latin1 = (bytes: Uint8Array) => Buffer.from(bytes).toString('latin1');

const crcTable = Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  return crc;
});

/** `etcdctl endpoint hashkv`: a CRC-32C of the rows after the compaction, and of each live key's newest row. */
function hashKv({ key: rows = [], meta = [] }: Buckets) {
  const compactRevision = Math.max(-1, ...meta.map(([, mark]) => Number(mark.readBigInt64BE())));
  const newest = new Map(rows.map((row) => [latin1(fromBinary(KeyValueSchema, row[1]).key), row]));
  const live = new Set([...newest.values()].filter(([key]) => key.length === 17));
  const hashed = rows.filter((row) => row[0].readBigInt64BE() > compactRevision || live.has(row));
  let crc = -1;
  for (const byte of Buffer.concat([Buffer.from('key'), ...hashed.flat()]))
    crc = (crcTable[(crc ^ byte) & 0xff] as number) ^ (crc >>> 8);
  return { hash: ~crc >>> 0, compactRevision };
}

describe.each(seeds)('the history of seed %i', (seed) => {
  it('has the same keys in Quorate, and the same hash back in etcd', async () => {
    const random = new Random(seed);
    const { revision, compactRevision, writes, buckets } = randomHistory(random);
    const database = await databaseOf(buckets, random.pick([512, 4096, 4096, 65_536]));
    const store = await restore(random.next() < 0.5 ? database : withChecksum(database));
    if (random.next() < 0.5) store.compactAll();
    expect(store.machine).toMatchObject({ revision, compactRevision });

    const oldest = Math.max(1, compactRevision);
    const liveAt = (at: number) =>
      newestAt(writes, at)
        .filter(({ put }) => put)
        .sort((a, b) => (a.key < b.key ? -1 : 1));
    for (const at of [oldest, random.integer(oldest, revision), revision]) {
      const { kvs } = store.range({ key: zero, rangeEnd: zero, revision: BigInt(at) });
      expect(kvs.map((kv) => latin1(toBinary(KeyValueSchema, kv)))).toEqual(
        liveAt(at).map((write) => latin1(rowOf(write)[1])),
      );
    }

    const saved = await save(store);
    const { key, meta, ...others } = await bucketsOf(saved.bytes, Object.keys(buckets));
    expect(hashKv({ key, meta } as Buckets)).toEqual(hashKv(buckets));
    for (const [name, entries] of Object.entries(others)) expect(entries).toEqual(buckets[name]);
    expect(saved.needNewPassword).toEqual([]);
    const reopened = await openBytes(saved.bytes);
    await reopened.close();
    expect(reopened).toMatchObject({ revision, hasChecksum: true });

    // Revoking a lease deletes exactly the keys whose newest write named it.
    const lease = random.pick(leaseIds);
    store.machine.auth.setEnabled(false, null, store.machine.appliedIndex);
    store.ok('leaseRevoke', revoke(lease));
    expect(store.range({ key: zero, rangeEnd: zero }).kvs.map(({ key }) => latin1(key))).toEqual(
      liveAt(revision).flatMap(({ key, put }) => (put?.lease === lease ? [] : [key])),
    );
  });
});

const put = (created: number) => ({ value: Buffer.from('v'), created, version: 1, lease: 0n });

it('takes the revision, and no key, from the row that --bump-revision leaves', async () => {
  const store = await restore(
    await databaseOf({
      key: [rowOf({ revision: 2, sub: 0, key: 'a', put: put(2) }), [rowKey(1_002), Buffer.of()]],
      meta: [compactionMark('scheduledCompactRev', 1_002)],
    }),
  );
  expect(store.machine).toMatchObject({ revision: 1_002, compactRevision: 1_002 });
  expect(store.contents()).toEqual(['a=v']);
  // etcd 3.4 would fall back to revision 2 if the compaction were only scheduled.
  const { meta } = await bucketsOf((await save(store)).bytes, ['meta']);
  expect(meta).toContainEqual(compactionMark('finishedCompactRev', 1_002));
});

it('uses the newest rules only if a revision writes a key twice', async () => {
  const rulesOf = async (first: string, second: string) => {
    const key = [
      rowOf({ revision: 2, sub: 0, key: first }),
      rowOf({ revision: 2, sub: 1, key: second, put: put(2) }),
    ];
    return (await restore(await databaseOf({ key, meta: [] }))).machine.rulesVersion;
  };
  const long = 'k'.repeat(100);
  expect(await rulesOf(`${long}a`, `${long}b`)).toBe(authRulesVersion);
  expect(await rulesOf(long, long)).toBe(migrationRulesVersion);
});

it('keeps a revision that neither a row nor a compaction shows', async () => {
  const store = await restore(await databaseOf({ key: [[rowKey(50), Buffer.of()]], meta: [] }));
  expect((await restore((await save(store)).bytes)).machine.revision).toBe(50);
});

it('restores the remaining put of a revision with more writes than the store can number', async () => {
  const key = [changesPerRevisionMax - 1, changesPerRevisionMax].map((sub, at) =>
    rowOf({ revision: 2 + at, sub, key: `k${at}`, put: put(2 + at) }),
  );
  const store = await restore(await databaseOf({ key, meta: [] }));
  store.ok('compact', compact(3));
  store.compactAll();
  expect(store.positions()).toEqual([`2.${changesPerRevisionMax - 1}`, '3.0']);
  expect(store.contents()).toEqual(['k0=v', 'k1=v']);
});

it("the converter's constants match those of the store", () => {
  expect(kinds).toMatchObject(recordKinds);
  expect(revisionMax).toBe(BigInt(maxRevision) / 2n);
  expect(BigInt(maxRevision + 1) * BigInt(changesPerRevisionMax)).toBe(2n ** 63n);
});

describe('a snapshot of Quorate', () => {
  const user = (name: string, password: string, roles: string[] = []) => ({
    kind: kinds.user,
    name,
    data: toBinary(UserRecordSchema, create(UserRecordSchema, { password, roles })),
  });
  const chunk = create(SnapshotChunkSchema, {
    header: { revision: 1n, compactRevision: -1n, authEnabled: true },
    leases: [{ id: 3n, ttl: 0n }],
    records: [
      ...[kinds.call, kinds.dueCall].map((kind) => ({ kind, name: 'ship 7' })),
      user('certified', ''),
      user('imported', bcryptHash),
      user('new', 'pbkdf2-sha256$1$a$b'),
      user('root', 'pbkdf2-sha256$1$a$b', ['root']),
    ],
  });
  async function* chunks() {
    yield toBinary(SnapshotChunkSchema, chunk);
  }
  async function written(rootPasswordHash?: string) {
    const file = await etcdFileOf(fileOf(chunks()), { rootPasswordHash });
    const pieces: Buffer[] = [];
    for await (const piece of file.content()) pieces.push(piece);
    await file.close();
    return { file, ...(await bucketsOf(Buffer.concat(pieces), ['authUsers', 'lease'])) };
  }

  it('carries bcrypt hashes back, and lists the users whose password was set in Quorate', async () => {
    const all = await written();
    expect(all).toMatchObject({
      authUsers: [
        userOf('certified', null, []),
        userOf('imported', bcryptHash, []),
        userOf('new', '', []),
        userOf('root', '', ['root']),
      ],
    });
    expect(passwordWarningOf(all.file)).toMatch(/: "new", "root"\. .*--root-password/);
  });

  it('gives root the password that the caller chooses', async () => {
    const { file } = await written(bcryptHash);
    expect(passwordWarningOf(file)).toMatch(/: "new"\. Set it with `etcdctl user passwd`$/);
  });

  it('warns that it leaves out the scheduled calls', async () => {
    const { file } = await written();
    expect(warningsOf(file)[1]).toContain("leaves out the tenant's scheduled calls (1)");
    expect(warningsOf({ ...file, omittedCalls: 0 })).toEqual([passwordWarningOf(file)]);
  });

  it('lets etcd finish the expiry of a lease', async () => {
    expect(await written()).toMatchObject({ lease: [leaseOf(3n, 1n)] });
  });
});
