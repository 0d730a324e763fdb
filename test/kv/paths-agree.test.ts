// @module-tag long
/**
 * Three members get the same commands. One decodes them with protobuf-es and saves every entry. One decodes them by hand,
 * leaves entries unsaved and restarts. One also installs snapshots. The commands share, convert and reclaim fixed
 * leases, and some entries have no time or an earlier one. The rules change from 17 to 18 on the way.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { hasOnlyReplayableCommands } from '../../src/kv/commands/entry-kinds.ts';
import { fastPathCommandIn } from '../../src/kv/commands/fast-path.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { currentRulesVersion } from '../../src/kv/common/rules-versions.ts';
import type { Limits } from '../../src/kv/state/store.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { Random } from '../support/random.ts';
import { testSeed } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';
import { allKeys, anyDelete, anyGrant, anyPut, anyRevoke, anyTxn } from './generate.ts';
import { bytes, Machine, zero } from './support.ts';
import { leasesOf, start } from './timed-machine.ts';
import { clearAll, Transfer } from './transfer.ts';

type Op = Parameters<typeof encodeCommand>[0];

const anyOp = fc.oneof(
  anyTxn(1).map((value): Op => ({ case: 'txn', value })),
  anyPut.map((value): Op => ({ case: 'put', value })),
  anyDelete.map((value): Op => ({ case: 'deleteRange', value })),
  anyGrant.map((value): Op => ({ case: 'leaseGrant', value })),
  anyRevoke.map((value): Op => ({ case: 'leaseRevoke', value })),
);

function opOf(random: Random, drawn: Op, leader: Machine, time: number): Op {
  const [key, other] = [random.pick(allKeys), random.pick(allKeys)];
  const value = bytes(String(random.integer(0, 3)));
  const ttlMs = random.pick([1_000n, 20_000n, 600_000n]);
  const lease = random.pick([0n, ...leasesOf(leader)]);
  const revision = BigInt(Math.max(1, leader.machine.revision - random.integer(0, 12)));
  const put = { request: { case: 'requestPut', value: { key, value } } } as const;
  const guarded = random.pick([
    { request: { case: 'requestRange', value: { key: other } } },
    { request: { case: 'requestDeleteRange', value: { key: other } } },
    { request: { case: 'requestPut', value: { key: other, value, lease } } },
  ] as const);
  const compare = [{ key, targetUnion: { case: 'version', value: 0n } } as const];
  const touch = { request: { case: 'requestPut', value: { key, ignoreValue: true } } } as const;
  const increments = [{ key, by: 1n, max: 3n, ttlMs }];
  const ttls = [{ put: 0, ttlMs }];
  const byClients: Op[] = [
    drawn,
    { case: 'ttlPut', value: { key, value, ttlMs } },
    { case: 'ttlPut', value: { key, value, ttlMs } },
    { case: 'put', value: { key, value, lease } },
    { case: 'deleteRange', value: { key } },
    { case: 'txn', value: { compare, success: [put, guarded], failure: [guarded] } },
    { case: 'update', value: { txn: { success: [put, guarded] }, increments, allOrNothing: true } },
    { case: 'update', value: { txn: { success: [random.pick([put, touch]), guarded] }, ttls } },
  ];
  const timeMs = BigInt(time);
  if (random.next() < 0.85) {
    const op = random.pick(byClients);
    if (op?.case === 'ttlPut' || random.next() < 0.8) return op;
    const keyHash = new Uint8Array(16).fill(random.integer(0, 20));
    return { case: 'once', value: { keyHash, requestHash: keyHash, timeMs, command: { op } } };
  }
  const unusedIds = [...leader.machine.unusedLeases()].flat().map(BigInt);
  return random.pick<Op>([
    { case: 'compact', value: { revision } },
    { case: 'revert', value: { key: zero, rangeEnd: zero, revision } },
    { case: 'revert', value: { key, revision } },
    { case: 'expire', value: { untilMs: timeMs, limit: 2 } },
    { case: 'expire', value: { unusedIds: [...unusedIds, lease] } },
    { case: 'leaseConvert', value: { ids: [lease] } },
    { case: 'leaseRevoke', value: { ID: lease } },
    { case: 'evictResponses', value: { timeMs, ageMs: 10_000n } },
  ]);
}

/** An unknown field changes nothing, but the fast path does not accept it. */
const forGeneralPath = (command: Uint8Array) => Uint8Array.of(...command, 0xf8, 0x7f, 0);

class Member extends Machine {
  private readonly sizes: Partial<Limits>;

  constructor(sizes: Partial<Limits>) {
    super(sizes);
    this.sizes = sizes;
  }

  /** Applies the log's last entry, and saves as `MemberStorage` does. */
  follow(log: readonly Uint8Array[], random: Random) {
    const { machine } = this;
    const entry = log.at(-1) as Uint8Array;
    const applied = machine.apply(log.length, entry);
    if (!hasOnlyReplayableCommands(entry) || machine.isSavingDue) machine.saveProgress();
    else machine.saveProgressIfRequired();
    if (random.next() < 0.1 && machine.compactionPending()) this.compactAll(16);
    if (random.next() < 0.08) {
      this.machine = StateMachine.open(this.sql, this.sizes);
      const unsaved = log.slice(this.machine.appliedIndex);
      for (const data of unsaved) this.machine.replay(this.machine.appliedIndex + 1, data);
    }
    return applied.ok && applied.results;
  }
}

const liveBytesOf = (target: Machine): number =>
  target.machine.exactSize.countLive() ?? liveBytesOf(target);

const stateOf = (target: Machine) => ({
  hash: target.hash(),
  // A restarted member counts its keys again, and the others follow the changes.
  liveBytes: liveBytesOf(target),
  keys: leasesOf(target).map((id) => [id, target.leaseKeys(id)]),
});

const seeds = Array.from({ length: scaled(4) }, (_, i) => testSeed + i);

test.for(seeds)('both paths, replays and snapshots agree with seed %i', async (seed) => {
  const random = new Random(seed);
  const ops = await fc.sample(anyOp, { seed, numRuns: 600 });
  const rules = {
    onceRecords: 12,
    overdueChecks: random.pick([2, 1_000]),
    changes: random.pick([4, 1_000]),
  };
  const packed = { ...defaultPackedLimits, historyRowBytesMax: 64, freshVersionsMax: 8 };
  const general = new Machine(rules);
  const [fast, copy] = [new Member(rules), new Member({ ...rules, packed })];
  const log: Uint8Array[] = [];
  let fastCount = 0;
  for (let time = start; ops.length > 0;) {
    time += random.next() < 0.03 ? 100_000 : random.pick([0, 0, -300, 400, 1_500]);
    const version = log.length < 60 ? 17 : log.length < 120 ? 18 : currentRulesVersion;
    const commands = ops
      .splice(0, random.pick([1, 1, 2, 5]))
      .map((op) => encodeCommand(opOf(random, op, general, time)));
    const slow = commands.map(forGeneralPath);
    fastCount += commands.filter(fastPathCommandIn).length;
    expect(slow.some(fastPathCommandIn)).toBe(false);
    const origin = { timeMs: random.next() < 0.05 ? 0 : time, isByOperator: () => false };
    const results = general.applyEntry(encodeBatch(slow, version, origin));
    log.push(encodeBatch(commands, version, origin));
    for (const [name, member] of Object.entries({ fast, copy })) {
      const where = `${name} at entry ${log.length}`;
      expect(member.follow(log, random), where).toEqual(results);
      if (random.next() < 0.1 || ops.length === 0)
        expect(stateOf(member), where).toEqual(stateOf(general));
    }
    if (random.next() > 0.04) continue;
    log.push(new Uint8Array());
    general.applyEntry(new Uint8Array());
    fast.follow(log, random);
    fast.machine.openSnapshot('snapshot');
    clearAll(copy);
    new Transfer(fast, copy, 'snapshot').run();
    fast.machine.closeSnapshot();
  }
  expect(fastCount).toBeGreaterThan(100);
});
