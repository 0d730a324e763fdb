// @module-tag long
/** A member that leaves transactions unsaved, and is interrupted anywhere, agrees with one that saves every entry. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { onceKeptMs, onceRepeatedMs } from '../../src/common/protocol/limits.ts';
import { hasOnlyReplayableCommands } from '../../src/kv/commands/entry-kinds.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { commitRulesVersion, currentRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { Random } from '../support/random.ts';
import { testSeed } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';
import { allKeys, anyDelete, anyGrant, anyPut, anyRevoke, anyTxn } from './generate.ts';
import { bytes, compact, Machine } from './support.ts';
import { leasesOf, revert, start } from './timed-machine.ts';
import { clearAll, Transfer } from './transfer.ts';

type Op = Parameters<typeof encodeCommand>[0];

const rules = { onceRecords: 6 };
const anyOp = fc.oneof(
  { weight: 4, arbitrary: anyTxn(1).map((value): Op => ({ case: 'txn', value })) },
  { weight: 2, arbitrary: anyPut.map((value): Op => ({ case: 'put', value })) },
  anyDelete.map((value): Op => ({ case: 'deleteRange', value })),
  anyGrant.map((value): Op => ({ case: 'leaseGrant', value })),
  anyRevoke.map((value): Op => ({ case: 'leaseRevoke', value })),
);

/** Like a rate limiter's check with a guarded write, and a range delete that can take several turns. */
function guardedWrite(random: Random): Op {
  const counter = bytes(random.pick(['f1', 'f2']));
  const success = [
    { request: { case: 'requestPut', value: { key: counter } } },
    { request: { case: 'requestPut', value: { key: random.pick(allKeys.slice(3)) } } },
    { request: { case: 'requestDeleteRange', value: { key: bytes('a'), rangeEnd: bytes('b') } } },
  ] as const;
  const increments = [{ key: counter, by: 1n, max: 3n, ttlMs: 200_000n }];
  const ttls = [{ put: 1, ttlMs: random.pick([1_000n, 300_000n]) }];
  const txn = { success: [...success] };
  return { case: 'update', value: { txn, increments, ttls, allOrNothing: random.next() < 0.5 } };
}

function commandOf(random: Random, drawn: Op, { machine }: Machine, time: number): Uint8Array {
  const timeMs = BigInt(time);
  const roll = random.next();
  const recent = Math.max(1, machine.revision - random.integer(0, 5));
  if (roll < 0.02) return compact(recent);
  if (roll < 0.03) return revert(recent);
  if (roll < 0.04) return encodeCommand({ case: 'evictResponses', value: { timeMs, ageMs: 1n } });
  if (roll < 0.08) return encodeCommand({ case: 'expire', value: { untilMs: timeMs, limit: 2 } });
  const op = roll < 0.4 ? guardedWrite(random) : drawn;
  if (random.next() < 0.5) return encodeCommand(op);
  const keyHash = new Uint8Array(16).fill(random.integer(0, 20));
  const value = {
    keyHash,
    requestHash: keyHash,
    timeMs,
    command: { op },
    isChosen: random.next() < 0.3,
  };
  return encodeCommand({ case: 'once', value });
}

/** Saves as `MemberStorage` does. Its small limits make changes spill, and take several turns. */
class Member extends Machine {
  private readonly random: Random;
  private readonly sizes;

  constructor(random: Random) {
    const packed = { ...defaultPackedLimits, historyRowBytesMax: 8, unsavedMax: 24 };
    const sizes = {
      ...rules,
      pages: { rowsMax: 2, bytesMax: 1_000 },
      packed: { ...packed, freshVersionsMax: random.pick([4, 40]), unlistedMax: 4 },
    };
    super(sizes);
    this.random = random;
    this.sizes = sizes;
  }

  /** Applies the log to its end, and returns the results of the last entry. */
  follow(log: readonly Uint8Array[]) {
    const { random } = this;
    for (;;) {
      const { machine } = this;
      const index = machine.appliedIndex + 1;
      const entry = log[index - 1] as Uint8Array;
      const applied = this.attempt(log, index - 1, () => {
        const part = machine.applyPart(index, entry, random.pick([1, 1_000]));
        if (part.ok === true && !hasOnlyReplayableCommands(entry)) machine.saveProgress();
        else machine.saveProgressIfRequired();
        return part;
      });
      if (applied) this.attempt(log, machine.appliedIndex, () => this.upkeep());
      if (applied?.ok === true && this.machine.appliedIndex === log.length) return applied.results;
    }
  }

  private upkeep(): void {
    const { machine, random } = this;
    const isCompacting = machine.compactionPending();
    machine.compactStep(1);
    if (isCompacting || machine.isSavingDue) machine.saveProgress();
    if (random.next() < 0.02) machine.saveForIdle();
  }

  /** Sometimes the transaction fails at its end. The member then replays some or all of what it had applied. */
  private attempt<T>(log: readonly Uint8Array[], applied: number, work: () => T): T | null {
    const refusal = new Error('refused');
    try {
      return this.sql.transaction(() => {
        const result = work();
        if (this.random.next() < 0.04) throw refusal;
        return result;
      });
    } catch (error) {
      if (error !== refusal) throw error;
    }
    const machine = StateMachine.open(this.sql, this.sizes);
    const { rowsWritten } = this.sql.counters;
    for (const entry of log.slice(machine.appliedIndex, applied - this.random.integer(0, 2))) {
      expect(hasOnlyReplayableCommands(entry)).toBe(true);
      machine.replay(machine.appliedIndex + 1, entry);
    }
    expect(this.sql.counters.rowsWritten).toBe(rowsWritten);
    this.machine = machine;
    return null;
  }
}

const stateOf = (target: Machine) => ({
  hash: target.hash(),
  keys: leasesOf(target).map((id) => target.leaseKeys(id)),
});

// Rules 18 write a row for each response, and give the same results as rules 20, which pack them.
test.for([
  [18, commitRulesVersion],
  [currentRulesVersion, currentRulesVersion],
])(
  'refused writes, restarts, compactions and snapshots change no result under rules %i and %i',
  { timeout: 250_000 },
  async ([eagerRules, memberRules]) => {
    for (let seed = testSeed; seed < testSeed + scaled(2); seed += 1) {
      const random = new Random(seed);
      const ops = await fc.sample(anyOp, { seed, numRuns: 400 });
      const [eager, member] = [new Machine(rules), new Member(random)];
      const log: Uint8Array[] = [];
      if (seed % 2 === 0) member.rewriteAsRows();
      for (let timeMs = start; ops.length > 0;) {
        timeMs += random.next() < 0.02 ? onceKeptMs : random.pick([0, 500, onceRepeatedMs / 2]);
        const commands = ops
          .splice(0, random.pick([1, 1, 3]))
          .map((op) => commandOf(random, op, eager, timeMs));
        const origin = { timeMs, isByOperator: () => false };
        const results = eager.applyEntry(
          encodeBatch(commands, ops.length > 300 ? 18 : eagerRules, origin),
        );
        log.push(encodeBatch(commands, ops.length > 300 ? 18 : memberRules, origin));
        expect(member.follow(log), `seed ${seed}`).toEqual(results);
        if (random.next() < 0.2) expect(stateOf(member), `seed ${seed}`).toEqual(stateOf(eager));
        if (random.next() > 0.02) continue;
        // The member installs a snapshot while it has unsaved entries.
        log.push(encodeBatch([], 18));
        eager.applyEntry(encodeBatch([], 18));
        eager.machine.openSnapshot('in');
        clearAll(member);
        new Transfer(eager, member, 'in').run();
        eager.machine.closeSnapshot();
      }
      const copy = new Machine(rules);
      member.machine.openSnapshot('out');
      new Transfer(member, copy, 'out').run();
      expect(stateOf(copy), `seed ${seed}`).toEqual(stateOf(eager));
    }
  },
);
