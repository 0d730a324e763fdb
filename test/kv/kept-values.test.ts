/** Counts the values that puts with `ignore_value` rewrite, before the puts are in the log. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { expect, test } from 'vitest';
import { CommandSchema, OnceSchema } from '../../src/common/gen/command_pb.js';
import { bytes, Machine, put, set, txn } from './support.ts';

const keep = (key: string) => ({
  request: { case: 'requestPut' as const, value: { key: bytes(key), ignoreValue: true } },
});
const keepAll = { success: [keep('small'), keep('large')] };
const nested = (value: object) => ({ request: { case: 'requestTxn' as const, value } });
const once = (data: Uint8Array): Uint8Array => {
  const value = create(OnceSchema, { command: fromBinary(CommandSchema, data) });
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'once', value } }));
};

test.each([
  ['a put', put({ key: bytes('large'), ignoreValue: true }), 1, 5_000],
  [
    'a put that keeps its lease too',
    put({ key: bytes('large'), ignoreValue: true, ignoreLease: true }),
    1,
    5_000,
  ],
  ['a put with a new value', set('large', 'x'), 0, 0],
  ['a put whose value resembles ignore_value', set('large', 'x(\u0001'), 0, 0],
  ['a put of a missing key', put({ key: bytes('none'), ignoreValue: true }), 1, 0],
  ['a transaction', txn(keepAll), 2, 5_010],
  ['a failure branch', txn({ failure: keepAll.success }), 2, 5_010],
  ['the branch that keeps more', txn({ ...keepAll, failure: [keep('large')] }), 2, 5_010],
  ['a nested transaction', txn({ success: [keep('small'), nested(keepAll)] }), 3, 5_020],
  ['an idempotent transaction', once(txn(keepAll)), 2, 5_010],
])('keptValues counts the rewritten values of %s', (_, command, count, size) => {
  const machine = new Machine();
  machine.apply(set('small', 'x'.repeat(10)), set('large', 'x'.repeat(5_000)));
  expect(machine.machine.keptValues(command)).toEqual({ count, bytes: size });
});
