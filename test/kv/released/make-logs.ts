/**
 * Records logs-0.13.0.json.br with the state machine of that release (db3db795a): logs with entries of rules 7 to 21,
 * the hash of each entry's results, and the hash of each final state. released-rules.test.ts applies them.
 *
 *   git worktree add --detach ../released db3db795a && (cd ../released && npm install)
 *   node test/kv/released/make-logs.ts ../released
 */
import { resolve } from 'node:path';
import * as fc from 'fast-check';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import { writeRecording } from '../../e2e/released/packed.ts';
import { asOperator, decode, encode, samples } from '../command-samples.ts';
import {
  allKeys,
  anyDelete,
  anyGrant,
  anyPlainPut,
  anyPut,
  anyRevert,
  anyRevoke,
  anyTxn,
} from '../generate.ts';
import { bytes } from '../support.ts';
import { byToken, createToken, WRITE } from '../tenant/support.ts';
import { hashOf, type RecordedLog } from './results.ts';

const [, , checkout] = process.argv;
if (!checkout) throw new Error('Usage: make-logs.ts CHECKOUT');
const { Machine }: typeof import('../support.ts') = await import(
  resolve(checkout, 'test/kv/support.ts')
);

type Entry = readonly [rules: number, commands: Uint8Array[]];

const startMs = 1_800_000_000_000;
const entryMs = 100;

function record(name: string, entries: readonly Entry[]): RecordedLog {
  const machine = new Machine();
  const recorded = entries.map(([rules, commands], at) => {
    const origin = { timeMs: startMs + at * entryMs, isByOperator: (n: number) => n % 2 === 1 };
    const entry = encodeBatch(commands, rules, origin);
    return {
      data: Buffer.from(entry).toString('base64'),
      results: hashOf(machine.applyEntry(entry)),
    };
  });
  return { name, entries: recorded, state: machine.hash() };
}

const key = fc.constantFrom(...allKeys);
const ttlMs = fc.constantFrom(100n, 450n, 3_600_000n);
const limit = fc.option(fc.bigInt({ min: -3n, max: 6n }), { nil: undefined });
const anyIncrements = fc.oneof(
  fc.record({
    increments: fc.tuple(
      fc.record({ key, by: fc.bigInt({ min: -3n, max: 3n }), max: limit, min: limit }),
    ),
  }),
  fc.record({ increments: fc.tuple(fc.record({ key, by: fc.constant(1n), ttlMs })) }),
  fc.tuple(anyPlainPut, ttlMs, fc.boolean()).map(([value, ttlMs, allOrNothing]) => ({
    txn: { success: [{ request: { case: 'requestPut', value } } as const] },
    ttls: [{ ttlMs }],
    allOrNothing,
  })),
  fc.record({ txn: anyTxn(0), counts: fc.constant([0]), result: fc.constant('"done"') }),
);

const anyWrite = fc.oneof(
  anyPlainPut.map((value) => encode({ case: 'put', value })),
  anyPut.map((value) => encode({ case: 'put', value })),
  anyDelete.map((value) => encode({ case: 'deleteRange', value })),
  anyTxn(1).map((value) => encode({ case: 'txn', value })),
  anyGrant.map((value) => encode({ case: 'leaseGrant', value })),
  ...(['increment', 'update', 'commit'] as const).map((name) =>
    anyIncrements.map((value) => encode({ case: name, value } as Parameters<typeof encode>[0])),
  ),
);

const anyOnce = fc.tuple(anyWrite, fc.nat(15), fc.nat(1)).map(([inner, id, request]) => {
  const [keyHash, requestHash] = [new Uint8Array(16).fill(id), new Uint8Array(16).fill(request)];
  const value = { keyHash, requestHash, timeMs: BigInt(startMs), command: decode(inner) };
  return encode({ case: 'once', value });
});

const anyCommand = fc.oneof(
  { weight: 8, arbitrary: anyWrite },
  { weight: 3, arbitrary: anyOnce },
  { weight: 1, arbitrary: anyWrite.map(asOperator) },
  { weight: 1, arbitrary: anyWrite.map((command) => byToken(1, command)) },
  {
    weight: 2,
    arbitrary: fc.record({ key, ttlMs }).map((value) => encode({ case: 'ttlPut', value })),
  },
  { weight: 2, arbitrary: anyRevert.map((value) => encode({ case: 'revert', value })) },
  { weight: 1, arbitrary: anyRevoke.map((value) => encode({ case: 'leaseRevoke', value })) },
  {
    weight: 1,
    arbitrary: fc.constant(encode({ case: 'expire', value: { limit: 2, untilMs: 2n ** 50n } })),
  },
);

async function randomEntries(rules: number, numRuns: number): Promise<Entry[]> {
  const entry = fc.array(anyCommand, { minLength: 1, maxLength: 4 });
  const entries = await fc.sample(entry, { numRuns, seed: rules + numRuns });
  return entries.map((commands) => [rules, commands]);
}

const callId = { function: fc.constantFrom('f', 'g'), id: fc.constant('1') };
const callKey = fc.constantFrom('a', 'b');
const runToken = fc.constantFrom('x', 'y');
const callTime = fc.constantFrom(0, startMs - 5_000, startMs + 20_000, startMs + 3_600_000);
const step = <Value>(name: string, value: fc.Arbitrary<Value>) =>
  fc.record({ ...callId, action: fc.record({ case: fc.constant(name), value }) });
const anyAdd = step(
  'add',
  fc.record({
    isTask: fc.boolean(),
    input: fc.constantFrom('', '1'),
    key: callKey,
    everyMs: fc.constantFrom(0, 0, 1_000),
    atMs: callTime,
    afterMs: fc.constantFrom(0, 500, 5_000),
    keepsExisting: fc.boolean(),
  }),
);
const progress = fc.record({
  atMs: callTime,
  dueMs: callTime,
  attempts: fc.nat(2),
  failedAtMs: callTime,
});
const optional = <Value>(value: fc.Arbitrary<Value>) => fc.option(value, { nil: undefined });
const anyEnd = step(
  'end',
  fc.record({ token: runToken, progress: optional(progress), onFailure: optional(anyAdd) }),
);

/** A call's version is the index of its last change, so a step names one of the entries before its own. */
function anyCallCommand(index: number) {
  const version = fc.integer({ min: index - 3, max: index - 1 });
  const yes = fc.constant(true);
  const change = fc.oneof(anyAdd, anyAdd, step('cancel', yes), step('retry', yes), anyEnd);
  const begin = step(
    'begin',
    fc.record({ version, run: fc.record({ token: runToken, key: callKey }) }),
  );
  const schedule = fc.record({
    txn: anyTxn(0),
    calls: fc.array(fc.oneof(change, change, step('expect', version)), { maxLength: 2 }),
    depth: fc.constantFrom(0, 17),
    home: fc.constant({ tenant: 'acme' }),
  });
  const runs = fc.record({ steps: fc.array(fc.oneof(begin, begin, anyEnd), { maxLength: 4 }) });
  return fc
    .oneof(
      fc.record({ case: fc.constant('schedule'), value: schedule }),
      fc.record({ case: fc.constant('runs'), value: runs }),
    )
    .map((op) => asOperator(encode(op as Parameters<typeof encode>[0])));
}

const scheduling = await Promise.all(
  Array.from({ length: 1_000 }, async (_, at): Promise<Entry> => {
    return [21, await fc.sample(anyCallCommand(at + 1), { numRuns: 1, seed: at })];
  }),
);

const versions = Array.from({ length: 15 }, (_, at) => 7 + at);
const token = asOperator(createToken(1, WRITE, ['a', 'b']));
const count = (name: 'increment' | 'update' | 'commit') =>
  encode({ case: name, value: { increments: [{ key: bytes(name), by: 1n }] } });

const long = await Promise.all(versions.map((rules) => randomEntries(rules, 60)));
const short = await Promise.all(versions.map((rules) => randomEntries(rules, 15)));

const logs = [
  ...versions.flatMap((rules, at) => [
    record(`random commands under rules ${rules}`, [[rules, [token]], ...(long[at] ?? [])]),
    // Some samples close the tenant, so each is followed by a few writes in a log of its own.
    ...Object.entries(samples).map(([name, sample]) =>
      record(`${name} under rules ${rules}`, [
        [rules, [token, samples.put, samples.grant]],
        [rules, [asOperator(sample)]],
        [rules, [sample, samples.txn, samples.update]],
      ]),
    ),
  ]),
  record('scheduled calls', scheduling),
  record('a tenant that adopts each version in turn', [[7, [token]], ...short.flat()]),
  // A leader proposed a command again when its first entry had rules that were too old for it.
  record('second proposals', [
    [14, [count('increment')]],
    [16, [count('increment')]],
    [16, [count('update')]],
    [17, [count('update')]],
    [19, [count('commit')]],
    [20, [count('commit')]],
  ]),
];
writeRecording('logs-0.13.0.json', JSON.stringify(logs), import.meta.dirname);
