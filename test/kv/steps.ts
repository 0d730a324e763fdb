/** Random steps that run on both the state machine and its model. */
import { create, toBinary, toJsonString } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect } from 'vitest';
import { isReadOnlyTxn } from '../../src/common/etcd/checks.ts';
import { CommandSchema, LeaseExpireSchema } from '../../src/common/gen/command_pb.js';
import {
  CompactionRequestSchema,
  DeleteRangeResponseSchema,
  LeaseGrantResponseSchema,
  LeaseRevokeResponseSchema,
  PutResponseSchema,
  type RangeRequest,
  RangeRequestSchema,
  RangeResponseSchema,
  TxnResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { endOf } from '../../src/kv/common/position.ts';
import { watchBounds } from '../../src/kv/reads/events.ts';
import { drain } from '../../src/kv/reads/range.ts';
import {
  anyDelete,
  anyExpiry,
  anyGrant,
  anyPlainPut,
  anyPut,
  anyRange,
  anyRevoke,
  anyTxn,
} from './generate.ts';
import { type Model, Refused } from './model.ts';
import { bump, expire, type Machine, zero } from './support.ts';

const leaseSteps = [
  { weight: 4, arbitrary: anyGrant.map((value) => ({ case: 'leaseGrant' as const, value })) },
  { weight: 1, arbitrary: anyRevoke.map((value) => ({ case: 'leaseRevoke' as const, value })) },
  { weight: 2, arbitrary: anyExpiry.map((value) => ({ case: 'leaseExpire' as const, value })) },
  {
    weight: 2,
    arbitrary: fc
      .array(anyPlainPut, { minLength: 2, maxLength: 4 })
      .map((value) => ({ case: 'puts' as const, value })),
  },
];

const restart = fc.constant({ case: 'reopen' as const });

/** A recovery raises the revision to the time in milliseconds. Small jumps stay within reach of reads. */
const anyRecovery = fc
  .oneof(
    fc.bigInt({ min: 1n, max: 3n }),
    fc.bigInt({ min: 1_700_000_000_000n, max: 2_000_000_000_000n }),
  )
  .map((by) => ({ case: 'recover' as const, by }));

/** A member serves a request, compacts its rows, restarts, or is recovered. */
export const anyStep = fc.oneof(
  { weight: 6, arbitrary: anyPut.map((value) => ({ case: 'put' as const, value })) },
  { weight: 2, arbitrary: anyDelete.map((value) => ({ case: 'deleteRange' as const, value })) },
  { weight: 6, arbitrary: anyTxn(2).map((value) => ({ case: 'txn' as const, value })) },
  { weight: 4, arbitrary: anyRange.map((value) => ({ case: 'range' as const, value })) },
  {
    weight: 1,
    arbitrary: fc
      .integer({ min: 0, max: 6 })
      .map((behind) => ({ case: 'compact' as const, behind })),
  },
  {
    weight: 2,
    arbitrary: fc.integer({ min: 1, max: 4 }).map((rows) => ({ case: 'purge' as const, rows })),
  },
  { weight: 1, arbitrary: restart },
  { weight: 1, arbitrary: anyRecovery },
  ...leaseSteps,
);

/** Like `anyStep`, with more compactions, which nearly always drop something. */
export const anyStepOrCompaction = fc.oneof(
  { weight: 5, arbitrary: anyStep },
  {
    weight: 1,
    arbitrary: fc.nat({ max: 2 }).map((behind) => ({ case: 'compact' as const, behind })),
  },
);

/**
 * Steps with frequent restarts, after which the member must recover the versions that were in
 * memory.
 */
export const anyStepWithRestarts = fc.oneof(
  { weight: 12, arbitrary: anyStepOrCompaction },
  { weight: 3, arbitrary: restart },
  { weight: 1, arbitrary: anyRecovery },
);

/** Omits transactions, because the model doesn't implement their change limits. */
export const anyLeaseStep = fc.oneof(
  { weight: 8, arbitrary: anyPut.map((value) => ({ case: 'put' as const, value })) },
  { weight: 1, arbitrary: anyDelete.map((value) => ({ case: 'deleteRange' as const, value })) },
  { weight: 1, arbitrary: fc.constant({ case: 'compact' as const, behind: 0 }) },
  { weight: 1, arbitrary: restart },
  ...leaseSteps,
);

export type ModelStep = typeof anyStep extends fc.Arbitrary<infer T> ? T : never;

/** Returns the response as JSON, or the name of the error. */
const attempt = (run: () => string): string => {
  try {
    return run();
  } catch (error) {
    if (error instanceof Refused) return error.message;
    throw error;
  }
};

function rangeOf(machine: Machine, request: RangeRequest): string {
  const result = drain(machine.machine.range(request));
  return result.ok ? toJsonString(RangeResponseSchema, result.response) : result.error;
}

const responseSchemas = {
  leaseGrant: LeaseGrantResponseSchema,
  leaseRevoke: LeaseRevokeResponseSchema,
  put: PutResponseSchema,
  deleteRange: DeleteRangeResponseSchema,
  txn: TxnResponseSchema,
};

/** Runs a step, and returns the machine's result and the model's. */
export function runStep(
  step: ModelStep,
  machine: Machine,
  model: Model,
): [real: string, expected: string] {
  model.index = BigInt(machine.machine.appliedIndex + 1);
  switch (step.case) {
    case 'put':
    case 'leaseGrant':
    case 'leaseRevoke':
    case 'deleteRange':
    case 'txn': {
      const schema = responseSchemas[step.case] as typeof TxnResponseSchema;
      const method = model[step.case] as (request: unknown) => never;
      const expected = attempt(() => toJsonString(schema, method.call(model, step.value)));
      if (step.case === 'txn' && isReadOnlyTxn(step.value)) {
        const read = drain(machine.machine.readTxn(step.value));
        return [read.ok ? toJsonString(schema, read.response) : read.error, expected];
      }
      const command = toBinary(CommandSchema, create(CommandSchema, { op: step }));
      const [result] = machine.apply(command);
      if (!result?.ok) return [result?.error ?? '', expected];
      return [toJsonString(schema, result.response.value as never), expected];
    }
    case 'leaseExpire': {
      const { id, isCurrent } = step.value;
      const granted = Number(model.lease(id)?.grant ?? 0n) + (isCurrent ? 0 : 1);
      const left = model.leaseExpire(create(LeaseExpireSchema, { id, grant: BigInt(granted) }));
      const real = machine.ok('leaseExpire', expire(id, granted));
      return [JSON.stringify(real), JSON.stringify({ left })];
    }
    case 'puts': {
      const commands = step.value.map((value) =>
        toBinary(CommandSchema, create(CommandSchema, { op: { case: 'put', value } })),
      );
      for (const request of step.value) model.put(request);
      const last = machine.apply(...commands).at(-1);
      return [last?.ok ? last.response.case : '', 'put'];
    }
    case 'range':
      return [
        rangeOf(machine, step.value),
        attempt(() => toJsonString(RangeResponseSchema, model.range(step.value))),
      ];
    case 'compact': {
      const revision = model.revision - BigInt(step.behind);
      const value = create(CompactionRequestSchema, { revision });
      const command = create(CommandSchema, { op: { case: 'compact', value } });
      const real = machine.error(toBinary(CommandSchema, command));
      const expected = attempt(() => {
        model.compact(revision);
        return 'ok';
      });
      return [real, expected];
    }
    case 'recover':
      model.recover(step.by);
      return [machine.error(bump(step.by)), 'ok'];
    case 'purge':
      machine.machine.compactStep(step.rows);
      machine.machine.saveProgress();
      return ['', ''];
    case 'reopen':
      machine.reopen();
      return ['', ''];
    default:
      return step satisfies never;
  }
}

/** Each write after the compact revision is an event, for a watch of all keys and of its own key. */
function expectEqualEvents({ machine }: Machine, model: Model): void {
  const hex = (data: Uint8Array) => Buffer.from(data).toString('hex');
  const writes = model.writes.filter(({ rev }) => rev > model.compacted);
  for (const only of [null, ...new Set(writes.map(({ key }) => key))]) {
    const bounds = only === null ? null : watchBounds(Buffer.from(only, 'hex'), new Uint8Array());
    const after = endOf(Math.max(0, machine.compactRevision));
    const { changes } = machine.changes(after, machine.revision, Number.POSITIVE_INFINITY, bounds);
    expect(
      changes.map(({ key, rev, value, lease }) => ({
        key: hex(key),
        rev: BigInt(rev),
        value: value && hex(value),
        lease: BigInt(lease),
      })),
    ).toEqual(writes.filter(({ key }) => only === null || key === only));
  }
}

/** Compares leases and their keys, the events, and every revision, including compacted ones. */
export function expectEqualHistory(machine: Machine, model: Model): void {
  expectEqualEvents(machine, model);
  const leases = machine.machine.leasePage(null, 100);
  const byId = (a: { id: bigint }, b: { id: bigint }): number => (a.id < b.id ? -1 : 1);
  expect(leases.toSorted(byId)).toEqual(
    model.leases
      .map(({ id, ttl, grant }) => ({ id, ttl: Number(ttl), grant: Number(grant) }))
      .toSorted(byId),
  );
  for (const { id } of leases) {
    const keys = (drain(machine.machine.leaseKeys(id)) ?? []).map((key) =>
      Buffer.from(key).toString('hex'),
    );
    expect(keys).toEqual(model.leaseKeys(id));
  }
  for (const revision of model.revisions) {
    const request = create(RangeRequestSchema, { key: zero, rangeEnd: zero, revision });
    expect(rangeOf(machine, request)).toBe(
      attempt(() => toJsonString(RangeResponseSchema, model.range(request))),
    );
  }
}
