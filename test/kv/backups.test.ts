/**
 * Snapshots for clients, which coexist with the one for another member, and what a new group
 * restores from them.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { SnapshotChunkSchema } from '../../src/common/gen/snapshot_pb.js';
import { currentRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { decodeChunk, encodeRecordChunk, installable } from '../../src/kv/snapshot/format.ts';
import type { SnapshotSource } from '../../src/kv/snapshot/source.ts';
import { kinds, notInBackups } from '../../src/kv/state/records.ts';
import { numberFromEnvironment, scaled } from '../support/settings.ts';
import { enabled, secret } from './auth/support.ts';
import { Model } from './model.ts';
import { anyLeaseStep, anyStepOrCompaction, runStep } from './steps.ts';
import { bytes, compact, del, grant, Machine, put, revoke, set } from './support.ts';
import { ADMIN, createToken } from './tenant/support.ts';

const chunkBytes = 600;
const encoder = new TextEncoder();

const dataRows = (machine: Machine) => machine.positions().length;

/** Installs all chunks of an open snapshot into a new machine. */
function restored(source: SnapshotSource, bump = 0): Machine {
  const to = new Machine();
  to.machine.beginReceive('r');
  let cursor: string | null = '';
  let number = 0;
  while (cursor !== null) {
    const chunk = source.read(source.open?.id ?? '', cursor, chunkBytes);
    if (!chunk) throw new Error('it is not open');
    const at = number === 0 ? '' : String(number);
    number += 1;
    expect(to.machine.receiveChunk('r', at, chunk.data, String(number))).toBe('received');
    cursor = chunk.next;
  }
  to.machine.completeReceive();
  to.machine.install(bump);
  return to;
}

function slot({ machine }: Machine, at: number): SnapshotSource {
  return machine.backups[at] as SnapshotSource;
}

function filled(): Machine {
  const machine = new Machine();
  for (let n = 0; n < 60; n += 1) machine.apply(set(`k${n % 20}`, `${n}`));
  machine.apply(grant(7n), grant(8n));
  return machine;
}

describe('concurrent snapshots', () => {
  test('each contain the state from when they were opened', () => {
    const from = filled();
    const hashes: string[] = [];
    const open = (begin: () => void) => {
      hashes.push(from.hash());
      begin();
    };
    open(() => slot(from, 0).begin('one'));
    from.apply(set('k1', 'between'), revoke(7n));
    open(() => from.machine.openSnapshot('member'));
    from.apply(del({ key: bytes('k2') }), revoke(8n), grant(9n));
    open(() => slot(from, 1).begin('two'));
    from.apply(set('k1', 'later'), revoke(9n), compact(from.machine.revision - 1));
    from.reopen();
    expect(restored(slot(from, 0)).hash()).toBe(hashes[0]);
    expect(restored(slot(from, 1)).hash()).toBe(hashes[2]);
    expect(from.machine.snapshot?.id).toBe('member');
  });

  test('retain old versions and deleted leases until the last one is closed', () => {
    const from = filled();
    slot(from, 0).begin('one');
    from.machine.openSnapshot('member');
    slot(from, 3).begin('two');
    from.apply(revoke(7n), compact(from.machine.revision));
    for (const close of [
      () => from.machine.closeSnapshot(),
      () => slot(from, 3).end(),
      () => slot(from, 0).end(),
    ]) {
      expect(from.machine.compactionPending()).toBe(false);
      expect(from.machine.compactStep(100)).toBe(0);
      close();
    }
    expect(from.machine.compactionPending()).toBe(true);
    expect(from.compactAll()).toBeGreaterThan(0);
    expect(from.sql.all('SELECT * FROM kv_lease WHERE gone IS NOT NULL')).toEqual([]);
  });

  test('are closed when another snapshot is installed', () => {
    const from = filled();
    slot(from, 0).begin('one');
    const ahead = new Machine();
    for (let n = 0; n < 90; n += 1) ahead.apply(set('a', `${n}`));
    slot(ahead, 0).begin('ahead');
    from.machine.beginReceive('r');
    const chunk = slot(ahead, 0).read('ahead', '', 1_000_000);
    from.machine.receiveChunk('r', '', chunk?.data ?? new Uint8Array(), null);
    from.machine.install();
    expect(slot(from, 0).open).toBeNull();
    from.reopen();
    expect(slot(from, 0).open).toBeNull();
  });
});

test('a snapshot at a past revision has the keys at that revision, except those whose lease has expired', () => {
  const from = filled();
  const { revision } = from.machine;
  const leased = (key: string, lease: bigint) => put({ key: bytes(key), value: bytes('1'), lease });
  from.apply(leased('k1', 7n), leased('k2', 8n), leased('new', 7n), set('k3', 'then'));
  const pastRevision = from.machine.revision;
  from.apply(revoke(7n), del({ key: bytes('k2') }), set('k3', 'now'), compact(revision));
  from.compactAll();
  slot(from, 0).begin('past', pastRevision);
  from.apply(revoke(8n), set('k4', 'now'));
  from.reopen();
  const to = restored(slot(from, 0));
  const kept = from.contents(pastRevision).filter((entry) => !/^(k1|new)=/.test(entry));
  expect(to.contents()).toEqual(kept);
  expect(to.machine.revision).toBe(pastRevision);
  expect(to.contents(revision)).toEqual(from.contents(revision));
  to.apply(revoke(8n), compact(pastRevision));
  expect(to.contents()).toEqual(kept.filter((entry) => !entry.startsWith('k2=')));
  expect(to.compactAll(3)).toBeGreaterThan(0);
  expect(to.contents()).toHaveLength(kept.length - 1);
});

const anyView = fc.record({ case: fc.constantFrom('open', 'close'), slot: fc.nat({ max: 3 }) });
const anyEvent = fc.oneof(
  { weight: 3, arbitrary: anyLeaseStep },
  { weight: 3, arbitrary: anyStepOrCompaction },
  { weight: 2, arbitrary: anyView },
  { weight: 1, arbitrary: fc.constant({ case: 'restart' as const }) },
);

/**
 * Records the state's hash when a snapshot is opened, and checks it when the snapshot is closed.
 */
class OpenSnapshots {
  readonly from = new Machine();
  private readonly model = new Model();
  private readonly hashes = new Map<number, string>();

  take(event: typeof anyEvent extends fc.Arbitrary<infer T> ? T : never): void {
    if (event.case === 'restart') this.from.reopen();
    else if ('slot' in event)
      event.case === 'open' ? this.open(event.slot) : this.close(event.slot);
    else {
      const [real, expected] = runStep(event, this.from, this.model);
      expect(real).toBe(expected);
    }
  }

  private open(at: number): void {
    if (this.hashes.has(at) || this.from.machine.appliedIndex === 0) return;
    slot(this.from, at).begin(`view ${at}`);
    this.hashes.set(at, this.from.hash());
  }

  close(at: number): void {
    const hash = this.hashes.get(at);
    if (hash === undefined) return;
    expect(restored(slot(this.from, at)).hash()).toBe(hash);
    slot(this.from, at).end();
    this.hashes.delete(at);
  }
}

test('each open snapshot keeps its state under any sequence of operations', {
  tags: ['long', 'scaled'],
}, async () => {
  await fc.assert(
    fc.property(fc.array(anyEvent, { minLength: 20, maxLength: 60 }), (events) => {
      const views = new OpenSnapshots();
      for (const event of events) views.take(event);
      for (const at of [0, 1, 2, 3]) views.close(at);
      views.from.compactAll();
      for (const table of ['kv_lease', 'kv_record'])
        expect(views.from.sql.all(`SELECT 1 FROM ${table} WHERE gone IS NOT NULL`)).toEqual([]);
    }),
    { numRuns: numberFromEnvironment('KV_MODEL_RUNS', scaled(60)) },
  );
});

describe('a state that is installed with a bump', () => {
  test('has the same keys at a revision above any that the old group may have reached', () => {
    const from = filled();
    slot(from, 0).begin('one');
    const to = restored(slot(from, 0), 1_000);
    const { revision } = from.machine;
    expect(to.machine.revision).toBe(revision + 1_000);
    expect(to.machine.compactRevision).toBe(revision + 1_000);
    expect(to.contents()).toEqual(from.contents());
    // A read at a revision that the old group may have written since returns Compacted.
    expect(to.rangeError({ key: bytes('k1'), revision: BigInt(revision + 1) })).toBe('Compacted');
    expect(to.machine.compactionPending()).toBe(true);
    to.compactAll();
    expect(to.contents()).toEqual(from.contents());
    to.apply(set('k1', 'on'));
    expect(to.machine.revision).toBe(revision + 1_001);
  });

  test('keeps no deleted key, though its source was in the middle of a compaction', () => {
    const from = new Machine();
    from.apply(grant(7n));
    for (let n = 0; n < 20; n += 1) from.apply(put({ key: bytes(`k${n}`), lease: 7n }));
    from.apply(revoke(7n));
    from.apply(compact(from.machine.revision));
    // One revision deleted all keys, and the compaction stops in the middle of it.
    while (dataRows(from) > 30) from.machine.compactStep(4);
    from.machine.saveProgress();
    slot(from, 0).begin('one');
    const to = restored(slot(from, 0), 1_000);
    to.compactAll();
    expect(dataRows(to)).toBe(0);
  });
});

test('a backup contains no secret, API token or audit log, and a restore gets a new secret', () => {
  const from = enabled(filled());
  from.apply(createToken(1, ADMIN));
  slot(from, 0).begin('one');
  const to = restored(slot(from, 0));
  expect(from.machine.auth.secret).toEqual(secret);
  expect([to.machine.auth.enabled, to.machine.auth.secret]).toEqual([true, null]);
  const kept = to.sql.all('SELECT DISTINCT kind FROM kv_record_1').map(([kind]) => kind);
  expect(kept.filter((kind) => notInBackups.has(Number(kind)))).toEqual([]);
  expect(kept).toContain(kinds.user);
  const own = new Uint8Array(32).fill(9);
  to.machine.renewSecret(own);
  expect(to.machine.auth.secret).toEqual(own);
});

describe('a chunk for another group', () => {
  const recordsOf = (data: Uint8Array | null) => decodeChunk(data ?? new Uint8Array())?.records;

  test('omits the member records and the records that no backup should have', () => {
    const rows = Object.values(kinds).map((kind) => ({
      kind,
      name: 'x',
      since: 1,
      data: encoder.encode('y'),
    }));
    const kept = recordsOf(installable(encodeRecordChunk(rows), currentRulesVersion));
    const { user, role, alarm, downgrade, compactions } = kinds;
    const calls = [kinds.call, kinds.dueCall, kinds.failedCall, kinds.callHome];
    const expected = [user, role, alarm, downgrade, compactions, ...calls];
    expect(kept?.map(({ kind }) => kind)).toEqual(expected);
  });

  test('is unchanged if there is nothing to omit', () => {
    const from = filled();
    slot(from, 0).begin('one');
    const chunk = slot(from, 0).read('one', '', chunkBytes)?.data ?? new Uint8Array();
    expect(installable(chunk, currentRulesVersion)).toBe(chunk);
  });

  test.each([
    ['from newer rules', { rulesVersion: currentRulesVersion + 1 }],
    ['in a newer format', { format: 99 }],
    ['at applied index 0', { appliedIndex: 0n }],
    ['at revision 0', { revision: 0n }],
    ['at a revision out of range', { revision: 2n ** 60n }],
    ['compacted beyond its revision', { compactRevision: 3n }],
  ])('is refused when it is %s', (_, wrong) => {
    const valid = {
      format: 1,
      rulesVersion: 1,
      appliedIndex: 2n,
      revision: 2n,
      compactRevision: -1n,
    };
    const encoded = (header: object) =>
      toBinary(SnapshotChunkSchema, create(SnapshotChunkSchema, { header }));
    expect(installable(encoded(valid), currentRulesVersion)).not.toBeNull();
    expect(installable(encoded({ ...valid, ...wrong }), currentRulesVersion)).toBeNull();
  });

  test('is refused if it is not a chunk', () => {
    expect(installable(encoder.encode('no chunk at all'), currentRulesVersion)).toBeNull();
  });
});
