// @module-tag long
/**
 * A key may be as large as a request, so anything that holds keys must be bounded in bytes. These
 * tests use as many keys as fit into a page of rows, each a twentieth of the maximum size.
 */
import { beforeEach, expect, test } from 'vitest';
import { Permission_Type as Type } from '../../src/common/gen/auth_pb.js';
import { RangeRequest_SortOrder as Order } from '../../src/common/gen/rpc_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { sizeLimitRulesVersion } from '../../src/kv/common/rules-versions.ts';
import type { Row, SqlValue } from '../../src/kv/common/sql.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { defaultPageLimits } from '../../src/kv/storage/limits.ts';
import { NodeSql } from '../support/node-sql.ts';
import { allow, as, enabled } from './auth/support.ts';
import { bytes, expire, grant, Machine, put, revoke, text, txn, zero } from './support.ts';

/** Measures the blobs that are passed to and from SQLite. */
class MeasuredSql extends NodeSql {
  /** The bytes that were bound to statements. */
  bound = 0;
  /** The largest total size of the rows that one statement returned. */
  fetchedMax = 0;

  override run(query: string, ...bindings: SqlValue[]): void {
    this.bound += bytesOf(bindings);
    super.run(query, ...bindings);
  }

  override all(query: string, ...bindings: SqlValue[]): Row[] {
    const rows = super.all(query, ...bindings);
    this.fetched(rows.reduce((sum, row) => sum + bytesOf(row), 0));
    return rows;
  }

  override *iterate(query: string, ...bindings: SqlValue[]): Generator<Row, void> {
    let sum = 0;
    for (const row of super.iterate(query, ...bindings)) {
      sum += bytesOf(row);
      this.fetched(sum);
      yield row;
    }
  }

  private fetched(sum: number): void {
    this.fetchedMax = Math.max(this.fetchedMax, sum);
  }
}

function bytesOf(values: readonly SqlValue[]): number {
  return values.reduce<number>(
    (sum, value) => sum + (value instanceof Uint8Array ? value.length : 0),
    0,
  );
}

const keyBytes = 64 * 1024;
const keys = Array.from({ length: 100 }, (_, at) => `k${100 + at}`.padEnd(keyBytes, '.'));
/** A page ends after the key that goes beyond its limit. */
const pageBytes = defaultPageLimits.bytesMax + keyBytes;

let sql: MeasuredSql;
let machine: Machine;
beforeEach(() => {
  sql = new MeasuredSql();
  machine = new Machine({ visits: 1.5 * keys.length }, sql);
  machine.apply(grant(7n));
  for (const key of keys) machine.apply(put({ key: bytes(key), lease: 7n }));
  sql.bound = 0;
  sql.fetchedMax = 0;
});

test.each([
  ['revoked', revoke(7n)],
  ['expired', expire(7n, 1)],
])('a lease that is %s holds at most one page of its keys in memory', (_, command) => {
  expect(machine.error(command)).toBe('ok');
  expect(sql.fetchedMax).toBeLessThanOrEqual(pageBytes);
  expect(machine.contents()).toEqual([]);
});

test('the permission check for a revoke holds at most one page of keys in memory', () => {
  enabled(machine, 'u');
  machine.apply(as(machine, 'root', allow('u', Type.WRITE, 'k', 'l')));
  sql.fetchedMax = 0;
  expect(machine.error(as(machine, 'u', revoke(7n)))).toBe('ok');
  expect(sql.fetchedMax).toBeLessThanOrEqual(pageBytes);
});

test("a lease's keys are listed only if they fit into a response", () => {
  const small = new Machine({ replyBytes: 10 * keyBytes });
  small.apply(grant(7n));
  const attach = (from: number, to: number) => {
    for (const key of keys.slice(from, to)) small.apply(put({ key: bytes(key), lease: 7n }));
  };
  attach(0, 10);
  expect(drain(small.machine.leaseKeys(7n))).toHaveLength(10);
  attach(10, 20);
  expect(drain(small.machine.leaseKeys(7n))).toBe(null);
});

test("older rules count a lease's keys in pages that are limited only by rows", () => {
  enabled(machine, 'u');
  const all = { key: zero, rangeEnd: zero, countOnly: true };
  const count = { request: { case: 'requestRange' as const, value: all } };
  const write = { request: { case: 'requestPut' as const, value: { key: bytes('x') } } };
  const commands = [
    as(machine, 'u', revoke(7n)),
    as(machine, 'root', txn({ success: [count, write] })),
  ];
  const resultsUnder = (rules: number): string[] =>
    machine
      .applyEntry(encodeBatch(commands, rules))
      .map((result) => (result.ok ? 'ok' : result.error));
  expect(resultsUnder(sizeLimitRulesVersion - 1)).toEqual(['PermissionDenied', 'TooManyRequests']);
  expect(resultsUnder(sizeLimitRulesVersion)).toEqual(['PermissionDenied', 'ok']);
});

test('a transaction does not keep deleted keys in memory for a rollback', () => {
  const success = [
    { request: { case: 'requestDeleteRange' as const, value: { key: zero, rangeEnd: zero } } },
    // The missing key is detected only during execution.
    { request: { case: 'requestTxn' as const, value: { success: [ignoreValueOf(keys[0])] } } },
  ];
  expect(machine.error(txn({ success }))).toBe('KeyNotFound');
  expect(machine.leaseKeys(7n)).toEqual(keys);
  // Each key may be written to the index, the history, and the deleted attachment row.
  expect(sql.bound).toBeLessThanOrEqual(3 * keys.length * keyBytes);
  expect(sql.fetchedMax).toBeLessThanOrEqual(pageBytes);
});

function ignoreValueOf(key = '') {
  const value = { key: bytes(key), ignoreValue: true };
  return { request: { case: 'requestPut' as const, value } };
}

test.each([
  ['all', 0n, keys.toReversed()],
  ['none', 10n ** 9n, []],
])('a descending range holds at most one page of keys in memory: %s match', (_, from, expected) => {
  const init = { key: zero, rangeEnd: zero, sortOrder: Order.DESCEND, minModRevision: from };
  expect(machine.range(init).kvs.map(({ key }) => text(key))).toEqual(expected);
  expect(sql.fetchedMax).toBeLessThanOrEqual(pageBytes);
});
