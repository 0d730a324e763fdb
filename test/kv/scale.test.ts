/** The cost of a scan depends on the keys that it returns, not on the length of their history. */
import { create } from '@bufbuild/protobuf';
import { beforeAll, describe, expect, test } from 'vitest';
import {
  RangeRequest_SortOrder as Order,
  RangeRequestSchema,
} from '../../src/common/gen/rpc_pb.js';
import { bytes, compact, del, Machine, type RangeInit, set, text, zero } from './support.ts';

const everything = { key: bytes('a'), rangeEnd: bytes('z') };

/** Returns the statements that a read runs after a restart. */
function statementsOf(machine: Machine, read: () => void): number {
  machine.reopen();
  const { statements } = machine.sql.counters;
  read();
  return machine.sql.counters.statements - statements;
}

describe('a key of 20,000 versions among others', () => {
  const machine = new Machine();
  const versions = 20_000;
  beforeAll(() => {
    machine.apply(set('a'), set('c'));
    for (let at = 0; at < versions; at += 1000) {
      machine.apply(...Array.from({ length: 1000 }, (_, index) => set('b', `${at + index}`)));
    }
    machine.apply(set('d'));
    machine.machine.saveForIdle();
  });

  test.each([
    ['now', 0],
    ['in the middle', versions / 2],
    ['before it existed', 3],
  ])('is skipped cheaply by a scan of the state %s', (_, at) => {
    const revision = BigInt(at);
    const expected = at === 0 ? 'abcd' : at === 3 ? 'ac' : 'abc';
    const list = () =>
      expect(
        machine
          .range({ ...everything, revision })
          .kvs.map(({ key }) => text(key))
          .join(''),
      ).toBe(expected);
    const count = () =>
      expect(machine.range({ ...everything, revision, countOnly: true }).count).toBe(
        BigInt(expected.length),
      );
    for (const read of [list, count]) expect(statementsOf(machine, read)).toBeLessThan(10);
  });

  test('is skipped cheaply by a descending scan', () => {
    const { rowsRead } = machine.sql.counters;
    const keys = { key: bytes('a'), rangeEnd: bytes('z'), sortOrder: Order.DESCEND };
    expect(
      machine
        .range(keys)
        .kvs.map(({ key }) => text(key))
        .join(''),
    ).toBe('dcba');
    expect(machine.sql.counters.rowsRead - rowsRead).toBeLessThan(400);
  });

  test('is compacted in small steps', () => {
    machine.apply(compact(machine.machine.revision));
    expect(machine.compactAll(400)).toBe(versions - 1);
    expect(machine.contents()).toEqual(['a=', `b=${versions - 1}`, 'c=', 'd=']);
  });
});

test('200 keys of 100 versions each are scanned without reading the versions', {
  tags: 'long',
}, () => {
  const machine = new Machine();
  const names = Array.from({ length: 200 }, (_, at) => `k${1000 + at}`);
  for (let version = 0; version < 100; version += 1) {
    machine.apply(...names.map((name) => set(name)));
  }
  machine.machine.saveForIdle();
  for (const revision of [0n, 201n])
    for (const countOnly of [false, true]) {
      const read = () =>
        expect(machine.range({ ...everything, revision, countOnly }).count).toBe(200n);
      expect(statementsOf(machine, read)).toBeLessThan(20);
    }
});

test('large values result in small pages', () => {
  const machine = new Machine();
  const value = 'x'.repeat(100 * 1024);
  for (let at = 0; at < 30; at += 1) machine.apply(set(`k${100 + at}`, value));
  const pages = machine.machine.range(create(RangeRequestSchema, { key: zero, rangeEnd: zero }));
  let yields = 0;
  while (!pages.next().done) yields += 1;
  // Three values exceed the page limit of 256 KiB.
  expect(yields).toBeGreaterThanOrEqual(9);
});

describe('30,000 keys', () => {
  const machine = new Machine();
  const total = 30_000;
  const name = (at: number): string => `k${1e6 + at}`;
  beforeAll(() => {
    for (let at = 0; at < total; at += 1000) {
      machine.apply(...Array.from({ length: 1000 }, (_, index) => set(name(at + index), 'v')));
    }
  });

  const run = (init: RangeInit) => {
    const pages = machine.machine.range(create(RangeRequestSchema, init));
    for (let yields = 0; ; yields += 1) {
      const step = pages.next();
      if (step.done && step.value.ok) return { yields, response: step.value.response };
      if (step.done) throw new Error(step.value.ok ? '' : step.value.error);
    }
  };
  const all = { key: zero, rangeEnd: zero };

  test('are counted by their pages, in a few statements', () => {
    const read = machine.sql.counters.statements;
    const { yields, response } = run({ ...all, countOnly: true });
    expect(response.count).toBe(BigInt(total));
    expect(yields).toBeLessThan(12);
    expect(machine.sql.counters.statements - read).toBeLessThan(12);
  });

  test('are read in pages that yield to other work', () => {
    const { yields, response } = run(all);
    expect(response.kvs.length).toBe(total);
    expect(yields).toBeGreaterThanOrEqual(total / 1000 - 1);
    expect(text(response.kvs[total - 1]?.key as Uint8Array)).toBe(name(total - 1));
  });

  test('are not all read for a request with a small limit', () => {
    const read = machine.sql.counters.rowsRead;
    const { response } = run({ ...all, limit: 5n });
    expect([response.kvs.length, response.count, response.more]).toEqual([5, BigInt(total), true]);
    expect(machine.sql.counters.rowsRead - read).toBeLessThan(30);
  });

  test('are counted once for all pages of a list, at other revisions too', () => {
    const costOf = (init: RangeInit) => {
      const { statements } = machine.sql.counters;
      const { response } = run({ ...all, limit: 100n, ...init });
      return { response, statements: machine.sql.counters.statements - statements };
    };
    machine.reopen();
    const revision = BigInt(machine.machine.revision);
    let { response, statements } = costOf({});
    expect(statements).toBeGreaterThan(5);
    for (let page = 1; page < 5; page += 1) {
      const key = bytes(`${text(response.kvs.at(-1)?.key as Uint8Array)}\0`);
      ({ response, statements } = costOf({ key, revision }));
      expect(response.count).toBe(BigInt(total - 100 * page));
      // Finding what has changed since the other revision reads the heads of all pages, in five batches.
      expect(statements).toBeLessThanOrEqual(5);
      const keysBefore = costOf({ key, revision: revision - 1n });
      expect(keysBefore.response.count).toBe(BigInt(total - 100 * page - 1));
      expect(keysBefore.statements).toBeLessThanOrEqual(5);
      const isBounded = costOf({ key, rangeEnd: bytes(name(1_000)) }).response;
      expect(isBounded.count).toBe(BigInt(1_000 - 100 * page));
    }
  });

  test('return their last keys for a descending request with a limit', () => {
    const { response } = run({ ...all, limit: 2n, sortOrder: Order.DESCEND });
    expect(response.kvs.map(({ key }) => text(key))).toEqual([name(total - 1), name(total - 2)]);
  });

  test('are deleted in one revision', { tags: 'long' }, () => {
    const { deleted, header } = machine.ok('deleteRange', del(all));
    expect([deleted, header?.revision]).toEqual([BigInt(total), BigInt(total + 2)]);
    expect(run({ ...all, countOnly: true }).response.count).toBe(0n);
    expect(run({ ...all, countOnly: true, revision: BigInt(total + 1) }).response.count).toBe(
      BigInt(total),
    );
  });
});
