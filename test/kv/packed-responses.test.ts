/** Rules 19 pack stored responses, which must change nothing but the rows. */
import { describe, expect, test } from 'vitest';
import { memoryBudget } from '../../src/common/memory/budget.ts';
import { onceKeptMs, onceRepeatedMs } from '../../src/common/protocol/limits.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { tableSets } from '../../src/kv/common/table-sets.ts';
import { decodeChunk } from '../../src/kv/snapshot/format.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { DamagedRow } from '../../src/kv/storage/bytes.ts';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import { fingerprintOf } from '../../src/kv/storage/response-rows.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { beginIsolate } from '../support/isolate.ts';
import { Random } from '../support/random.ts';
import { testSeed } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';
import { bytes, Machine, MemberMachine } from './support.ts';
import { start } from './timed-machine.ts';
import { clearAll, Transfer } from './transfer.ts';

const hashOf = (name: number | string) => bytes(String(name).padStart(16));
const rowsOf = (historyRowBytesMax: number) => ({
  packed: { ...defaultPackedLimits, historyRowBytesMax },
});
const countRows = ({ sql }: Machine) => sql.first('SELECT count(*) FROM kv_once')?.[0];
const range = (length: number) => Array.from({ length }, (_, n) => n);
const colliding = ['aj87j2rc', 'idoclmxc'];

/** The response has the value that the previous command wrote. */
function once(name: number | string, time = start, valueBytes = 0, request = name): Uint8Array {
  const put = { key: bytes('k'), value: new Uint8Array(valueBytes), prevKv: true };
  const command = { op: { case: 'put', value: put } } as const;
  const value = {
    keyHash: hashOf(name),
    requestHash: hashOf(request),
    timeMs: BigInt(time),
    command,
  };
  return encodeCommand({ case: 'once', value });
}

const evict = (time: number) =>
  encodeCommand({
    case: 'evictResponses',
    value: { timeMs: BigInt(time), ageMs: BigInt(onceRepeatedMs) },
  });

function emptyCaches(): void {
  for (const cache of memoryBudget().caches.holders) cache.shrink();
}

/** Reads and closes the open snapshot. */
function takeSnapshot({ machine }: Machine): unknown[] {
  const chunks = [];
  for (let cursor: string | null = ''; cursor !== null;) {
    const chunk = machine.readChunk('s', cursor, 3_000);
    const { header, ...rest } = (chunk && decodeChunk(chunk.data)) ?? expect.unreachable();
    chunks.push({ ...rest, header: { ...header, rulesVersion: 0 } });
    cursor = chunk?.next ?? null;
  }
  machine.closeSnapshot();
  return chunks;
}

function compareRules(seed: number, onceRecords: number, rowBytes: number): void {
  const random = new Random(seed);
  const limits = { onceRecords, ...rowsOf(rowBytes) };
  const [plain, leader, member] = [
    new Machine(limits),
    new Machine(limits),
    new MemberMachine(limits),
  ];
  const adoptedAt = random.integer(0, 30);
  const names = [...colliding, ...range(2 * onceRecords)];
  let time = start;
  const command = () => {
    const name = random.pick(names);
    if (random.next() < 0.05) return evict(time);
    return once(name, time, random.pick([0, 0, 20, 300]), random.next() < 0.9 ? name : 'other');
  };
  for (let step = 0; step < 200; step += 1) {
    time += random.next() < 0.01 ? onceKeptMs : random.pick([0, -500, 1_000, onceRepeatedMs]);
    const commands = range(random.pick([1, 1, 4])).map(command);
    const entry = encodeBatch(commands, step < adoptedAt ? 18 : 19);
    const results = plain.applyEntry(encodeBatch(commands, 18));
    expect(leader.applyEntry(entry)).toEqual(results);
    if (random.next() < 0.02) {
      leader.machine.openSnapshot('in');
      clearAll(member);
      new Transfer(leader, member, 'in').run(() => random.next() < 0.2 && crash());
      for (const { machine } of [leader, plain]) machine.closeSnapshot();
    } else expect(member.applyEntry(entry)).toEqual(results);
    if (random.next() < 0.1) crash();
    if (random.next() < 0.1) emptyCaches();
    if (random.next() < 0.2) expect(member.hash()).toBe(plain.hash());
    if (random.next() > 0.04) continue;
    if (plain.machine.snapshot) expect(takeSnapshot(member)).toEqual(takeSnapshot(plain));
    else for (const { machine } of [plain, member]) machine.openSnapshot('s');
  }

  /** Loses a save halfway, and replays the log. */
  function crash(): void {
    const { sql, machine } = member;
    const interrupted = () => {
      machine.saveProgress();
      throw new Error('crash');
    };
    expect(() => sql.transaction(interrupted)).toThrow('crash');
    const { rowsWritten } = sql.counters;
    member.machine = StateMachine.open(sql, limits);
    for (const entry of leader.entries.slice(member.machine.appliedIndex, machine.appliedIndex))
      member.machine.replay(member.machine.appliedIndex + 1, entry);
    expect(sql.counters.rowsWritten).toBe(rowsWritten);
  }
}

test('rules 18 and 19 give the same results, hashes and snapshots', {
  tags: ['long', 'scaled'],
}, () => {
  const sizes = [
    [3, 8_000],
    [20, 400],
    [100, 8],
    [100, 8_000],
  ] as const;
  for (let seed = testSeed; seed < testSeed + scaled(3); seed += 1)
    for (const [records, rowBytes] of sizes)
      expect(() => compareRules(seed, records, rowBytes), `seed ${seed}`).not.toThrow();
});

describe('packed responses', () => {
  test('follow plain rows, which stay readable', () => {
    const machine = new Machine();
    const results = [18, 19, 19].flatMap((rules, n) =>
      machine.applyEntry(encodeBatch([once(n)], rules)),
    );
    machine.reopen();
    expect(machine.apply(once(0), once(1), once(2))).toEqual(results);
    expect(countRows(machine)).toBe(2);
  });

  test('are told apart if their fingerprints are equal', () => {
    expect(new Set(colliding.map(hashOf).map(fingerprintOf)).size).toBe(1);
    const machine = new Machine();
    const send = () => colliding.flatMap((name) => machine.apply(once(name)));
    expect(send()).toEqual(send());
    expect(machine.machine.revision).toBe(3);
  });

  test('write no row until they are saved, but count toward the quota', () => {
    const member = new MemberMachine();
    member.apply(once('large', start, 5_000));
    const { rowsWritten } = member.sql.counters;
    member.apply(once('returns it'));
    expect(member.sql.counters.rowsWritten).toBe(rowsWritten);
    expect(member.machine.countedBytes(0)).toBeGreaterThan(5_000);
    expect(member.machine.responses.bytes(start).recent).toBeGreaterThan(5_000);
    for (const n of range(15)) member.apply(once(n, start, 5_000));
    expect(member.sql.counters.rowsWritten).toBeGreaterThan(rowsWritten);
  });

  test('keep their row until the last one is evicted and no snapshot is open', () => {
    const machine = new Machine();
    const later = start + onceRepeatedMs;
    machine.apply(once(0), once(1), evict(later));
    machine.apply(once(2), evict(later));
    expect(countRows(machine)).toBe(1);
    machine.machine.openSnapshot('s');
    machine.apply(evict(later));
    expect(countRows(machine)).toBe(1);
    machine.machine.closeSnapshot();
    expect(machine.machine.responses.hasOlderThan(onceKeptMs, later)).toBe(true);
    machine.apply(evict(later));
    expect(countRows(machine)).toBe(0);
  });

  test.each([8, 300])('are found after a restart by reading a few rows of %i bytes', (rowBytes) => {
    const machine = new Machine(rowsOf(rowBytes));
    const commands = range(2_200).map((n) => once(n));
    for (let at = 0; at < commands.length; at += 50) machine.apply(...commands.slice(at, at + 50));
    machine.reopen();
    const { rowsRead } = machine.sql.counters;
    machine.apply(once(0));
    expect(machine.sql.counters.rowsRead - rowsRead).toBeLessThan(40);
    machine.apply(...commands);
    expect(machine.machine.revision).toBe(1 + commands.length);
  });

  describe('of a snapshot', () => {
    const commands = range(2_200).map((n) => once(n));
    function startTransfer() {
      const [leader, member] = [new Machine(rowsOf(300)), new Machine(rowsOf(300))];
      for (let at = 0; at < commands.length; at += 50) leader.apply(...commands.slice(at, at + 50));
      leader.machine.openSnapshot('s');
      return { leader, member, transfer: new Transfer(leader, member, 's') };
    }

    test('take as few rows as at the leader, and are found after restarts of the receiver', () => {
      const { leader, member, transfer } = startTransfer();
      transfer.run(() => member.reopen());
      const rows = member.sql.first(`SELECT count(*) FROM ${tableSets[1].once}`)?.[0];
      expect([rows, member.hash()]).toEqual([countRows(leader), leader.hash()]);
      const { rowsRead } = member.sql.counters;
      member.apply(once(0));
      expect(member.sql.counters.rowsRead - rowsRead).toBeLessThan(40);
      member.apply(...commands);
      expect(member.machine.revision).toBe(1 + commands.length);
    });

    test('make 0.12.0 begin the transfer again, because its plain rows would hide them', () => {
      const { member, transfer } = startTransfer();
      const storedId = () => member.sql.first('SELECT id FROM kv_reception')?.[0];
      transfer.step();
      expect(storedId()).toBe('packed:s');
      while (!transfer.chunks.some(({ data }) => decodeChunk(data)?.onces.length)) transfer.step();
      expect(storedId()).not.toMatch(/^packed:/);
    });
  });

  test('are all found while their queue grows, shrinks and loses its caches', () => {
    const random = new Random(testSeed);
    const machine = new MemberMachine({ onceRecords: 300 });
    const results = new Map<number, unknown>();
    let time = start;
    let surplusMax = 0;
    for (let next = 0; next < 3_000; time += random.pick([0, 0, 0, 0, 0, 30_000])) {
      const added = range(random.integer(1, 60)).map(() => next++);
      const applied = machine.apply(...added.map((n) => once(n, time)));
      for (const [at, n] of added.entries()) results.set(n, applied[at]);
      if (random.next() < 0.05) emptyCaches();
      const repeated = range(10).map(() => random.integer(Math.max(0, next - 300), next - 1));
      expect(machine.apply(...repeated.map((n) => once(n, time)))).toEqual(
        repeated.map((n) => results.get(n)),
      );
      surplusMax = Math.max(surplusMax, machine.machine.responses.surplus);
    }
    expect(surplusMax).toBeGreaterThan(0);
  });

  test('are found if they were saved after their filter was built', () => {
    const machine = new Machine();
    machine.apply(...range(400).map((n) => once(n)));
    // These fit into the index's spare room, and are enough searches to build the filter.
    const later = range(40).map((n) => once(400 + n));
    const results = later.flatMap((command) => machine.apply(command));
    expect(machine.apply(...later)).toEqual(results);
  });

  test('have an index that the memory budget counts, and can drop', () => {
    const machine = new Machine();
    const [result] = machine.apply(...range(200).map((n) => once(n)));
    beginIsolate();
    machine.reopen();
    for (const _ of range(2)) {
      emptyCaches();
      expect(memoryBudget().caches.bytes).toBe(0);
      expect(machine.apply(once(0))).toEqual([result]);
      expect(memoryBudget().caches.bytes).toBe(4 * 200);
    }
  });

  test.each(['request', 'result'])('report a truncated %s column as damage', (column) => {
    const machine = new Machine();
    machine.apply(once(0), once(1));
    machine.sql.run(`UPDATE kv_once SET ${column} = substr(${column}, 1, 3)`);
    machine.reopen();
    expect(() => machine.apply(once(1))).toThrow(DamagedRow);
  });
});
