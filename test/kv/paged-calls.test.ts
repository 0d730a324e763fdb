/** Scheduled calls in pages (rules 22) are the same state as calls in rows of their own (rules 21). */
import { expect, test } from 'vitest';
import { hasOnlyReplayableCommands } from '../../src/kv/commands/entry-kinds.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { Random } from '../support/random.ts';
import { testSeed } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';
import { Machine } from './support.ts';
import { clearAll, Transfer } from './transfer.ts';

const timeMs = 1_800_000_000_000;
const home = { tenant: 'acme' };
/** JavaScript and SQLite sort the last two differently. */
const ids = ['a', 'a b', 'b', 'é', '～', '😀', ...Array.from({ length: 30 }, (_, n) => `n${n}`)];

const entryOf = (command: Uint8Array, rules: number) =>
  encodeBatch([command], rules, { timeMs, isByOperator: () => true });

const schedule = (...calls: object[]) =>
  encodeCommand({ case: 'schedule', value: { txn: {}, home, calls } } as never);

const add = (name: string, id: string, value: object = {}) => ({
  function: name,
  id,
  action: { case: 'add', value: { key: id, afterMs: 60_000, ...value } },
});

/** Only steps whose effect is the same under both rules. */
function commandOf(random: Random, { machine }: Machine): Uint8Array {
  const id = { function: random.pick(['f', 'g']), id: random.pick(ids) };
  const found = machine.calls.find(id);
  const run = (name: string, value: object) =>
    encodeCommand({
      case: 'runs',
      value: { steps: [{ ...id, action: { case: name, value } }] },
    } as never);
  if (machine.calls.runOf(id)) {
    const progress = random.next() < 0.5 ? undefined : { atMs: timeMs, failedAtMs: timeMs };
    return run('end', { token: 't', progress });
  }
  if (found && random.next() < 0.4)
    return run('begin', { version: found.version, run: { token: 't', key: id.id } });
  if (found && random.next() < 0.6)
    return schedule({ ...id, action: { case: 'cancel', value: true } });
  const input = JSON.stringify('x'.repeat(random.pick([0, 10, 400])));
  return schedule(add(id.function, id.id, { input, afterMs: random.integer(1, 50) * 1_000 }));
}

function viewOf({ machine: { calls } }: Machine) {
  return {
    queues: calls.heads.map((head) => calls.queue(head, 5)),
    runs: [...calls.runs],
    all: calls.names('', 1_000, false),
    page: calls.names('f n2', 4, false),
    failed: calls.names('', 1_000, true),
    flags: [calls.isEmpty, calls.hasFailed],
  };
}

/** What a member has after it has installed the snapshot. */
function installed(source: Machine, id: string) {
  const copy = new Machine();
  const transfer = new Transfer(source, copy, id, 600);
  transfer.run();
  return { view: viewOf(copy), hash: copy.hash() };
}

test('restarts, saves and snapshots change no call', () => {
  for (let seed = testSeed; seed < testSeed + scaled(20); seed += 1) {
    const random = new Random(seed);
    const packed = { ...defaultPackedLimits, pageBytesMax: 300, unsavedMax: 16 };
    const limits = { packed, pages: { rowsMax: 3, bytesMax: 1_000 } };
    const [rows, paged] = [new Machine(), new Machine(limits)];
    const log: Uint8Array[] = [];
    const save = () => paged.sql.transaction(() => paged.machine.saveProgress());
    let isOpen = false;
    for (let index = 1; index <= 500; index += 1) {
      const command = commandOf(random, rows);
      const results = rows.applyEntry(entryOf(command, 21));
      log.push(entryOf(command, index < 60 ? 21 : 22));
      const applied = paged.sql.transaction(() => {
        const outcome = paged.machine.apply(index, log[index - 1] as Uint8Array);
        paged.machine.saveProgressIfRequired();
        return outcome;
      });
      expect(applied, `seed ${seed}`).toMatchObject({ results });
      if (paged.machine.isSavingDue) save();
      const roll = random.next();
      if (roll < 0.1) {
        paged.machine = StateMachine.open(paged.sql, limits);
        const { rowsWritten } = paged.sql.counters;
        for (const entry of log.slice(paged.machine.appliedIndex))
          paged.machine.replay(paged.machine.appliedIndex + 1, entry);
        expect(paged.sql.counters.rowsWritten).toBe(rowsWritten);
      } else if (roll < 0.16) {
        if (isOpen) expect(installed(paged, 'out'), `seed ${seed}`).toEqual(installed(rows, 'out'));
        for (const { machine, sql } of [rows, paged])
          sql.transaction(() => (isOpen ? machine.closeSnapshot() : machine.openSnapshot('out')));
        isOpen = !isOpen;
      } else if (roll < 0.2) paged.sql.transaction(() => paged.machine.compactStep(2));
      if (random.next() < 0.3) expect(viewOf(paged), `seed ${seed}`).toEqual(viewOf(rows));
      if (random.next() < 0.05) expect(paged.hash(), `seed ${seed}`).toBe(rows.hash());
    }
  }
});

test('an installed snapshot replaces the unsaved calls', () => {
  const [source, member] = [new Machine(), new Machine()];
  const entries = ['a', 'b'].map((id) => entryOf(schedule(add('f', id)), 22));
  for (const entry of entries) member.machine.apply(member.machine.appliedIndex + 1, entry);
  const cancel = schedule({ function: 'f', id: 'b', action: { case: 'cancel', value: true } });
  for (const entry of [...entries, entryOf(cancel, 22)]) source.applyEntry(entry);
  source.machine.openSnapshot('in');
  clearAll(member);
  new Transfer(source, member, 'in').run();
  expect(viewOf(member)).toMatchObject({ all: ['f a'] });
  expect(member.hash()).toBe(source.hash());
});

test('a call writes no row until the progress is saved, and then shares one', () => {
  const { machine, sql } = new Machine();
  const apply = (id: string) => {
    const entry = entryOf(schedule(add('f', id)), 22);
    expect(hasOnlyReplayableCommands(entry)).toBe(true);
    machine.apply(machine.appliedIndex + 1, entry);
    machine.saveProgressIfRequired();
  };
  apply('stores the home');
  const before = sql.counters.rowsWritten;
  for (const id of ids) apply(id);
  expect([sql.counters.rowsWritten - before, machine.hasUnsavedDeadlines]).toEqual([0, true]);
  machine.saveProgress();
  // The page, and the row of the progress.
  expect(sql.counters.rowsWritten - before).toBe(2);
  expect(hasOnlyReplayableCommands(entryOf(schedule(add('f', 'a')), 21))).toBe(false);
});
