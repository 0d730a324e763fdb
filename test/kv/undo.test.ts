/** A transaction that fails leaves the state unchanged, whatever it had already done. */
import { create, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { scaled } from '../support/settings.ts';
import { anyDelete, anyGrant, anyPut, anyTxn } from './generate.ts';
import { bytes, compact, Machine, txn } from './support.ts';

const anyWrite = fc
  .oneof(
    { weight: 4, arbitrary: anyPut.map((value) => ({ case: 'put' as const, value })) },
    { weight: 1, arbitrary: anyDelete.map((value) => ({ case: 'deleteRange' as const, value })) },
    { weight: 2, arbitrary: anyTxn(1).map((value) => ({ case: 'txn' as const, value })) },
    { weight: 2, arbitrary: anyGrant.map((value) => ({ case: 'leaseGrant' as const, value })) },
  )
  .map((op) => toBinary(CommandSchema, create(CommandSchema, { op })));

const replyBytes = 4_096;
const large = { key: bytes('large'), value: new Uint8Array(replyBytes) };

/**
 * Returns the revision, the leases with their keys, and all rows except progress and attachments.
 */
function stateOf(machine: Machine): unknown {
  const rows = machine.dump().filter((row) => !/^kv_(meta|lease_key)/.test(row));
  const leases = machine.machine.leasePage(null, 10).map(({ id }) => [id, machine.leaseKeys(id)]);
  return [machine.machine.revision, rows, leases];
}

test('a failed transaction is rolled back completely', { tags: ['long', 'scaled'] }, async () => {
  let undone = 0;
  const steps = fc.array(fc.record({ write: anyWrite, tried: anyTxn(2), compacts: fc.boolean() }), {
    minLength: 1,
    maxLength: 12,
  });
  await fc.assert(
    fc.property(steps, (all) => {
      const machine = new Machine({ replyBytes });
      for (const { write, tried, compacts } of all) {
        machine.apply(write);
        if (compacts) machine.apply(compact(machine.machine.revision));
        machine.compactAll();
        const before = stateOf(machine);
        // The last operation's response is too large, which is detected only during execution.
        const success = [
          { request: { case: 'requestTxn' as const, value: tried } },
          { request: { case: 'requestPut' as const, value: large } },
          { request: { case: 'requestRange' as const, value: { key: large.key } } },
        ];
        const error = machine.error(txn({ success }));
        expect(error).not.toBe('ok');
        if (error === 'ReplyTooLarge') undone += 1;
        expect(stateOf(machine)).toEqual(before);
      }
    }),
    { numRuns: scaled(200) },
  );
  expect(undone).toBeGreaterThan(scaled(100));
});
