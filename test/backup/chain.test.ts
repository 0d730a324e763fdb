// @module-tag long
/** Incremental backups: together with their predecessors, they restore the tenant's exact state. */
import { create, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect, it, vi } from 'vitest';
import { framesOfChain } from '../../src/backup/chain.ts';
import type { Files } from '../../src/backup/files.ts';
import { noSavedParts, savePart } from '../../src/backup/parts.ts';
import { backupsIn, chainOf } from '../../src/backup/saved.ts';
import { SnapshotChunkSchema } from '../../src/common/gen/snapshot_pb.js';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import {
  type BackupBase,
  type BackupProgress,
  beginBackup,
  saveNextPart,
} from '../../src/control/backups/save.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { decodeBatch } from '../../src/kv/common/batch.ts';
import { Model } from '../kv/model.ts';
import {
  anyLeaseStep,
  anyStepOrCompaction,
  expectEqualHistory,
  type ModelStep,
  runStep,
} from '../kv/steps.ts';
import { bytes, grant, Machine, put, set } from '../kv/support.ts';
import { fakeMembers } from '../router/support/members.ts';
import { RealLeader, withLargeDatabase } from '../router/support/real-leader.ts';
import { hashAt } from '../sim/support.ts';
import { beginIsolate } from '../support/isolate.ts';
import { numberFromEnvironment, scaled } from '../support/settings.ts';

const tenant = { name: 'acme', id: 'acme' as BackupProgress['tenant']['id'] };

function envOf(leader: RealLeader) {
  const fake = fakeMembers(withLargeDatabase(leader.script));
  fake.onOtherRequest = (_, url, body) => leader.fetch(1, url, body);
  return fake.env;
}

class BackupFixture {
  /** The leader's clock is frozen, so no lease expires by itself. */
  readonly from = new RealLeader({ now: () => 1_000_000 });
  private readonly objects = new Map<string, Uint8Array>();
  last: BackupBase | undefined;
  private readonly env = envOf(this.from);
  readonly files: Files = {
    list: async () => [...this.objects].map(([name, { length: bytes }]) => ({ name, bytes })),
    read: (name) => this.read(name),
    write: async (name, data) => void this.objects.set(name, data),
    remove: async (names) => {
      for (const name of names) this.objects.delete(name);
    },
  };

  private async *read(name: string): AsyncGenerator<Uint8Array> {
    yield this.objects.get(name) ?? new Uint8Array();
  }

  /** Saves a backup that builds on the previous one, if possible. */
  async save(): Promise<BackupProgress> {
    const context = { env: this.env, deadline: startDeadline(null, steadyMs()) };
    let backupProgress = await beginBackup(context, tenant, this.last);
    while (backupProgress.cursor !== null)
      backupProgress = await saveNextPart(context, this.files, backupProgress);
    const { atMs, group, revision, mark, progress } = backupProgress;
    this.last = { atMs, group, revision, mark, checksum: progress.checksum };
    vi.setSystemTime(atMs + 1_000);
    return backupProgress;
  }

  async restored({ name }: BackupProgress): Promise<Machine> {
    const all = backupsIn(await this.files.list(''));
    const backup = all.find((first) => first.name === name);
    const chain = backup ? chainOf(all, backup) : 'broken';
    if (chain === 'broken') throw new Error(`${name} cannot be restored`);
    const to = new Machine();
    to.machine.beginReceive('r');
    let number = 0;
    for await (const frame of framesOfChain(this.files, chain)) {
      const at = number === 0 ? '' : String(number);
      number += 1;
      expect(to.machine.receiveChunk('r', at, frame, String(number))).toBe('received');
    }
    to.machine.completeReceive();
    to.machine.install();
    return to;
  }
}

/**
 * Runs a step on the model and on `twin`, and sends the member the commands that `twin` applied.
 */
async function applyStep(
  step: ModelStep,
  leader: RealLeader,
  twin: Machine,
  model: Model,
): Promise<void> {
  if (step.case === 'reopen') leader.cluster.stop(1);
  await leader.start();
  // A lease has the index of its grant, and a member adds entries of its own.
  while (twin.machine.appliedIndex < leader.cluster.status(1).appliedIndex) twin.apply();
  const before = twin.entries.length;
  runStep(step, twin, model);
  for (const entry of twin.entries.slice(before))
    for (const value of decodeBatch(entry).commands)
      await leader.request({ case: 'command', value });
}

const anyEvent = fc.oneof(
  { weight: 4, arbitrary: anyLeaseStep },
  { weight: 4, arbitrary: anyStepOrCompaction },
  { weight: 2, arbitrary: fc.constant({ case: 'save' as const }) },
);

it('a chain of incremental backups restores the state after any sequence of operations', {
  tags: 'scaled',
}, async () => {
  vi.useFakeTimers({ toFake: ['Date'] });
  let incrementalCount = 0;
  const any = fc.array(anyEvent, { minLength: 20, maxLength: 60 });
  await fc.assert(
    fc.property(any, async (events) => {
      beginIsolate();
      const saved = new BackupFixture();
      const [twin, model] = [new Machine(), new Model()];
      for (const event of [...events, { case: 'save' as const }]) {
        if (event.case !== 'save') {
          await applyStep(event, saved.from, twin, model);
          continue;
        }
        if (twin.machine.appliedIndex === 0) continue;
        const backupProgress = await saved.save();
        if (backupProgress.since !== null) incrementalCount += 1;
        const restored = await saved.restored(backupProgress);
        expectEqualHistory(restored, model);
        restored.compactAll(3);
        expectEqualHistory(restored, model);
        expect(restored.hash()).toBe(hashAt(saved.from.cluster, 1));
      }
    }),
    { numRuns: numberFromEnvironment('KV_MODEL_RUNS', scaled(100)) },
  );
  expect(incrementalCount).toBeGreaterThan(0);
});

it('a full backup is taken if the previous backup has the same revision but another history', async () => {
  beginIsolate();
  const [first, other] = [new BackupFixture(), new BackupFixture()];
  await first.from.apply([set('a', '1')]);
  await other.from.apply([set('a', '2')]);
  await first.save();
  other.last = first.last;
  expect((await other.save()).since).toBe(null);
  await first.from.apply([set('b')]);
  expect((await first.save()).since).not.toBe(null);
});

it('several backups in a chain may attach the same key to the same lease', async () => {
  beginIsolate();
  const saved = new BackupFixture();
  const key = bytes('a');
  await saved.from.apply([grant(7n)]);
  for (const value of ['1', '2', '3']) {
    await saved.from.apply([put({ key, value: bytes(value), lease: 7n })]);
    const restored = await saved.restored(await saved.save());
    expect([restored.contents(), restored.leaseKeys(7n)]).toEqual([[`a=${value}`], ['a']]);
  }
});

it('a reader that resumes at any part of the full backup gets the same frames', async () => {
  const objects = new Map<string, Uint8Array>();
  const files = {
    write: async (name: string, data: Uint8Array) => void objects.set(name, data),
    read: (name: string) => [objects.get(name)],
  } as unknown as Files;
  const chunk = (rev: bigint, isFirst: boolean) =>
    toBinary(
      SnapshotChunkSchema,
      create(SnapshotChunkSchema, {
        ...(isFirst && { header: { revision: rev } }),
        versions: [{ rev }],
      }),
    );
  let saved = noSavedParts;
  for (const rev of [1n, 2n, 3n])
    saved = await savePart(files, 'full', [chunk(rev, rev === 1n)], rev === 3n, saved);
  await savePart(files, 'next', [chunk(4n, true)], true, {
    ...noSavedParts,
    checksum: saved.checksum,
  });
  const whole = [{ parts: ['full.0001', 'full.0002', 'full'] }, { parts: ['next'] }];
  for (const chain of [whole.slice(0, 1), whole]) {
    const read = async (part: number) => {
      const [frames, starts]: [Uint8Array[], number[]] = [[], []];
      const onPart = () => void starts.push(frames.length);
      for await (const frame of framesOfChain(files, chain, { part, onPart })) frames.push(frame);
      return { frames, starts };
    };
    const { frames, starts } = await read(0);
    expect(starts).toHaveLength(3);
    for (const part of [1, 2])
      expect((await read(part)).frames).toEqual(frames.slice(starts[part]));
  }
});
