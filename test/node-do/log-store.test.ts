/** Compares the durable log in SQL with a trivial in-memory model. */
import { describe, expect, it } from 'vitest';
import { initialize, LogStore } from '../../src/node-do/storage/log-store.ts';
import { createSchema } from '../../src/node-do/storage/schema.ts';
import { noEffects } from '../../src/raft/effects.ts';
import { payloadBytes } from '../../src/raft/log.ts';
import type { BootState, Effects, Entry, MemberId } from '../../src/raft/types.ts';
import { entries, entry } from '../raft/support/messages.ts';
import { Storage } from '../raft/support/storage.ts';
import { NodeSql } from '../support/node-sql.ts';
import { Random } from '../support/random.ts';

/** Member IDs in the host's format: slot and incarnation. */
function members(names: string): MemberId[] {
  return [...names].map((name) => `${name.charCodeAt(0)}.${name}` as MemberId);
}

const founding = { voters: members('ABC'), outgoing: [], learners: members('D') };

/** The packed row sizes that successive instances may use. With 0, each entry has its own row. */
const forms = [{ sizes: [0] }, { sizes: [60] }, { sizes: [0, 60, 4_000] }];

function newSql(): NodeSql {
  const sql = new NodeSql();
  createSchema(sql, 'incarnation');
  initialize(sql, founding);
  return sql;
}

function effects(fields: Partial<Effects>): Effects {
  return { ...noEffects(), ...fields };
}

/**
 * Returns random hard states and appends of all kinds of entries, which sometimes replace the last
 * ones.
 */
function randomEffects(
  random: Random,
  { start, lastIndex }: Storage,
  term: number,
  committed: number,
): Effects {
  const lowest = Math.max(start.index + 1, lastIndex - 3, committed + 1);
  const truncates = lowest <= lastIndex && random.next() < 0.3;
  const truncateFrom = truncates ? random.integer(lowest, lastIndex) : null;
  const append: Entry[] = [];
  let index = (truncateFrom ?? lastIndex + 1) - 1;
  for (let count = random.integer(0, 4); count > 0; count -= 1) {
    index += 1;
    const dice = random.integer(1, 10);
    const configuration = { ...founding, learners: members(random.pick(['', 'D', 'E'])) };
    if (dice <= 2) append.push({ index, term, payload: { type: 'noop' } });
    else if (dice <= 4)
      append.push({ index, term, payload: { type: 'configuration', configuration } });
    // Never empty: SQLite binds an empty blob as NULL, and no batch of commands is empty.
    else append.push(entry(index, term, 'x'.repeat(random.integer(1, 9))));
  }
  const vote = random.pick(['A', 'B', null]) as MemberId | null;
  const hardState = { term, vote, termLeader: vote, termLeaderBoot: term };
  return effects({ hardState: random.next() < 0.5 ? hardState : null, truncateFrom, append });
}

/** Compacts the start of the log, or replaces all of it with a snapshot. */
function randomCut(random: Random, store: LogStore, model: Storage): void {
  const dice = random.integer(1, 10);
  const { start, lastIndex } = model;
  if (dice <= 3 && lastIndex > start.index) {
    const index = random.integer(start.index + 1, lastIndex);
    const cut = { index, term: model.term(index) ?? 0 };
    store.compact(cut);
    model.compact(cut);
  } else if (dice === 4) {
    const index = lastIndex + random.integer(-1, 5);
    const install = { id: `${index}`, index, term: 1, configuration: founding };
    if (index <= model.applied) return;
    store.reset(install);
    const chunk = { id: install.id, first: true, data: new Uint8Array(), next: null, install };
    model.persist({ ...noEffects(), chunks: [chunk] });
    model.applied = 0;
  }
}

/**
 * The model keeps every configuration, but the rows keep only the one at the log's start and later
 * ones.
 */
function bootOf(model: Storage): BootState {
  const boot = model.bootState();
  const atStart = model.configurations.findLast(({ index }) => index <= model.start.index);
  const configurations = boot.configurations.filter(({ index }) => index >= (atStart?.index ?? 0));
  return { ...boot, configurations };
}

/** Serializes a value, ignoring the classes of its byte arrays. */
function plain(value: unknown): string {
  return JSON.stringify(value, (_, part) => (part instanceof Uint8Array ? [...part] : part));
}

describe.each(forms)('the rows of the log', ({ sizes }) => {
  it('match an in-memory log after any effects and any restart', { tags: 'long' }, () => {
    const random = new Random(1);
    for (let run = 0; run < 40; run += 1) {
      const sql = newSql();
      const model = new Storage(founding);
      let store = new LogStore(sql, random.pick(sizes));
      for (let turns = 1, term = 1, committed = 0; turns <= 20; turns += 1) {
        const turn = randomEffects(random, model, term, committed);
        if (random.next() < 0.3) store = new LogStore(sql, random.pick(sizes));
        if (random.next() < 0.5) term += 1;
        model.persist(turn);
        if (random.next() < 0.5) committed = random.integer(committed, model.lastIndex);
        store.persist(turn, 0, committed);
        const noted = new LogStore(sql).rows.committedThen;
        if (turn.append.length > 0) expect(noted).toBe(committed);
        else expect(noted).toBeLessThanOrEqual(committed);
        randomCut(random, store, model);
        // These fields come from the state machine.
        const others = { applied: 0, receiving: null, canApply: true };
        const reader = new LogStore(sql);
        expect({ ...reader.boot(), ...others }).toEqual(bootOf(model));
        const { rows } = reader;
        const first = model.start.index + 1;
        for (let index = first; index <= model.lastIndex + 1; index += 1)
          expect(rows.term(index)).toBe(model.term(index));
        // A packed row stays while one of its entries does.
        expect([undefined, model.start.term]).toContain(rows.term(first - 1));
        if (sizes.every((size) => size === 0)) expect(rows.term(first - 1)).toBe(undefined);
        const data = model.log.flatMap(({ payload }) =>
          payload.type === 'data' ? [payload.data] : [],
        );
        expect(plain(rows.lastData(first))).toBe(plain(data.at(-1)));
        const after = model.log.slice(random.integer(1, 4));
        const bytes = after.reduce((sum, each) => sum + payloadBytes(each), 0);
        expect(rows.bytesAfter(model.lastIndex - after.length - 1)).toBe(bytes);
        const from = random.integer(first, model.lastIndex + 1);
        const to = random.integer(from, model.lastIndex + 2);
        const count = random.integer(1, 5);
        const read = rows.entries(from, to, 1e9, count);
        expect(plain(read)).toBe(plain(model.entries(from, to, 1e9, count)));
      }
    }
  });

  it('report the size of the remaining entries after compactions and truncations', () => {
    const store = new LogStore(newSql(), sizes.at(-1));
    store.persist(
      effects({ append: [entry(1, 1, 'a'), entry(2, 1, 'bb'), entry(3, 1, 'ccc')] }),
      0,
    );
    // The size counts the entries after the first one that is kept.
    expect(store.rows.bytesAfter(0)).toBe(5);
    store.compact({ index: 1, term: 1 });
    expect(store.rows.bytesAfter(1)).toBe(3);
    store.persist(effects({ truncateFrom: 3, append: [entry(3, 2, 'dddd'), entry(4, 2, 'e')] }), 0);
    expect(store.rows.bytesAfter(1)).toBe(5);
    store.compact({ index: 4, term: 2 });
    expect(store.rows.bytesAfter(4)).toBe(0);
    store.persist(effects({ append: [entry(5, 2, 'f'), entry(6, 2, 'gg')] }), 0);
    expect(store.rows.bytesAfter(4)).toBe(2);
  });

  it("keep an open snapshot's index, term and configuration across restarts, until it is closed", () => {
    const sql = newSql();
    const store = new LogStore(sql);
    const next = { ...founding, learners: members('E') };
    const payload = { type: 'configuration', configuration: next } as const;
    store.persist(
      effects({ append: [entry(1, 1), { index: 2, term: 1, payload }, entry(3, 1)] }),
      0,
    );
    expect([1, 2, 3].map((index) => store.configurationAt(index))).toEqual([founding, next, next]);
    const snapshot = { id: 's1', index: 1, term: 1, configuration: store.configurationAt(1) };
    store.saveSnapshot(snapshot);
    expect(new LogStore(sql).boot().snapshot).toEqual(snapshot);
    store.saveSnapshot({ ...snapshot, id: 's2', index: 3 });
    expect(new LogStore(sql).boot().snapshot).toMatchObject({ id: 's2', index: 3 });
    store.forgetSnapshot();
    expect(new LogStore(sql).boot().snapshot).toBe(null);
  });

  it('are read in batches of at least one entry, bounded in count and bytes', () => {
    const sql = newSql();
    new LogStore(sql, sizes.at(-1)).persist(
      effects({ append: [entry(1, 1, 'aaaa'), entry(2, 1, 'bbbb'), entry(3, 1, 'c')] }),
      0,
    );
    const reader = new LogStore(sql).rows;
    const read = (from: number, bytes: number, count: number) =>
      reader.entries(from, 3, bytes, count).map(({ index }) => index);
    expect(read(1, 100, 100)).toEqual([1, 2, 3]);
    expect(read(1, 100, 2)).toEqual([1, 2]);
    expect(read(1, 8, 100)).toEqual([1, 2]);
    expect(read(2, 0, 100)).toEqual([2]);
    expect(read(4, 100, 100)).toEqual([]);
  });

  it('refuse to overwrite an index without a truncation', () => {
    const sql = newSql();
    const size = sizes.at(-1);
    new LogStore(sql, size).persist(effects({ append: entries(1, 1, 1) }), 0);
    const again = effects({ append: entries(2, 2) });
    expect(() => new LogStore(sql, size).persist(again, 0)).toThrow('entry 2 is there');
    expect(new LogStore(sql).rows.term(2)).toBe(1);
  });
});
