/**
 * Makes entries.txt.gz with the state machine of a released version: log entries of rules 1 to 6, each with a hash of its
 * results. released-rules.test.ts applies them with the present code.
 *
 *   git worktree add --detach ../released 257d64e && (cd ../released && npm install)
 *   node test/kv/released/make.ts ../released
 */
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { gzipSync } from 'node:zlib';
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import { addRole, addUser, allow, deleteRole, grantRole } from '../auth/support.ts';
import { anyDelete, anyGrant, anyPut, anyRevoke, anyTxn } from '../generate.ts';
import { compact, expire, set } from '../support.ts';
import { hashOf } from './results.ts';

const release = resolve(process.argv[2] ?? '');
const load = (path: string) => import(join(release, path));
const { encodeBatch }: typeof import('../../../src/kv/common/batch.ts') =
  await load('src/kv/common/batch.ts');
const { Machine }: typeof import('../support.ts') = await load('test/kv/support.ts');

type Op = NonNullable<MessageInitShape<typeof CommandSchema>['op']>;

const command = (op: Op): Uint8Array => toBinary(CommandSchema, create(CommandSchema, { op }));

const anyCommand = fc.oneof(
  { weight: 4, arbitrary: anyPut.map((value) => command({ case: 'put', value })) },
  { weight: 2, arbitrary: anyDelete.map((value) => command({ case: 'deleteRange', value })) },
  { weight: 4, arbitrary: anyTxn(1).map((value) => command({ case: 'txn', value })) },
  { weight: 2, arbitrary: anyGrant.map((value) => command({ case: 'leaseGrant', value })) },
  { weight: 1, arbitrary: anyRevoke.map((value) => command({ case: 'leaseRevoke', value })) },
);

function once(name: string, timeMs: bigint): Uint8Array {
  const [keyHash, requestHash] = [new Uint8Array(16).fill(name.length), new Uint8Array(16)];
  const inner = create(CommandSchema, { op: { case: 'put', value: { key: keyHash } } });
  return command({ case: 'once', value: { keyHash, requestHash, timeMs, command: inner } });
}

/**
 * Returns one command of each kind that the random commands omit. Older rules refuse unknown
 * commands.
 */
function others(
  rules: number,
  { revision, appliedIndex }: InstanceType<typeof Machine>['machine'],
) {
  const role = `role${rules}`;
  const alarm = { action: 1, memberID: BigInt(rules), alarm: 2 };
  const record = { peerUrls: [`http://member${rules}`], isLearner: rules % 2 === 0 };
  return [
    [once('a', 1_000n), once('a', 2_000n), once('b'.repeat(rules + 1), 3_000n)],
    [command({ case: 'leaseGrant', value: { ID: 100n, TTL: 60n } })],
    [command({ case: 'put', value: { key: new Uint8Array([9]), lease: 100n } })],
    [expire(100n, 1), expire(100n, appliedIndex + 2)],
    [addUser(`user${rules}`), addRole(role), allow(role, 0, 'k'), grantRole(`user${rules}`, role)],
    [deleteRole(role)],
    [
      command({
        case: 'member',
        value: { id: BigInt(rules), change: { case: 'put', value: record } },
      }),
    ],
    [command({ case: 'alarm', value: alarm }), set('refused'), set('refused', 'too')],
    [command({ case: 'alarm', value: { ...alarm, action: 2 } }), set('taken')],
    [command({ case: 'downgrade', value: { action: 1, version: '3.4' } })],
    [command({ case: 'bumpRevision', value: { by: 5n } })],
    [compact(revision - 5), compact(1)],
  ];
}

const machine = new Machine();
const lines: string[] = [];
for (let rules = 1; rules <= 6; rules += 1) {
  const random = await fc.sample(fc.array(anyCommand, { minLength: 1, maxLength: 4 }), {
    numRuns: 40,
    seed: rules,
  });
  for (const commands of [...random, ...others(rules, machine.machine)]) {
    const entry = encodeBatch(commands, rules);
    const results = machine.applyEntry(entry);
    lines.push(`${hashOf(results)} ${Buffer.from(entry).toString('base64')}`);
  }
}
writeFileSync(
  join(import.meta.dirname, 'entries.txt.gz'),
  gzipSync(lines.join('\n'), { level: 9 }),
);
