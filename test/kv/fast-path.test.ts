/** Commands that are decoded by hand have the same messages and results as those that protobuf-es decodes. */
import { fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Permission_Type as Access } from '../../src/common/gen/auth_pb.js';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { type TxnRequestSchema, TxnResponseSchema } from '../../src/common/gen/rpc_pb.js';
import { wrapOnce } from '../../src/common/protocol/encoding/fast-path-once.ts';
import {
  encodeHeader,
  encodeShortTxn,
  shortOpsOf,
} from '../../src/common/protocol/encoding/fast-path-responses.ts';
import { asCaller } from '../../src/kv/access/caller-envelope.ts';
import { hasOnlyFastPathCommands } from '../../src/kv/commands/entry-kinds.ts';
import { decodeCommand, fastPathCommandIn } from '../../src/kv/commands/fast-path.ts';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { packedResponseRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { scaled } from '../support/settings.ts';
import * as auth from './auth/support.ts';
import { anyPut, anyTxn } from './generate.ts';
import {
  bump,
  bytes,
  compact,
  del,
  grant,
  Machine,
  put,
  revoke,
  set,
  text,
  txn,
} from './support.ts';
import { byToken, createToken, hashOf, idOf, READ, revokeToken, WRITE } from './tenant/support.ts';

const keyNames = ['a', 'b', 'c', 'd', 'e\0', 'e'];
const key = fc.constantFrom(...keyNames).map(bytes);
const plain = fc.record({ key, value: fc.string().map(bytes) }).map(put);
const lease = fc.constantFrom(0n, 0n, 0n, 7n, 8n, -9n);

const anyOp = fc.oneof(
  fc
    .record({ key, value: fc.string().map(bytes), lease })
    .map((value) => ({ request: { case: 'requestPut', value } })),
  key.map((key) => ({ request: { case: 'requestDeleteRange', value: { key } } })),
  fc
    .record({ key, keysOnly: fc.boolean(), countOnly: fc.boolean() })
    .map((value) => ({ request: { case: 'requestRange', value } })),
);
const branch = fc.oneof(
  { weight: 4, arbitrary: fc.array(anyOp, { minLength: 1, maxLength: 1 }) },
  { weight: 1, arbitrary: fc.array(anyOp, { maxLength: 4 }) },
);
/** Small numbers, which the keys soon reach. */
const operand = fc.integer({ min: 0, max: 12 }).map(BigInt);
const anyCompare = fc
  .record({
    key,
    result: fc.constantFrom(0, 0, 0, 1, 2, 3),
    target: fc.constantFrom(0, 1, 2),
    operand,
  })
  .map(({ operand: value, ...compare }) => {
    const name = (['version', 'createRevision', 'modRevision'] as const)[compare.target];
    return { ...compare, targetUnion: { case: name ?? 'version', value } } as const;
  });
const conditional = fc
  .record({ compare: fc.array(anyCompare, { maxLength: 2 }), success: branch, failure: branch })
  .map((request) => txn(request as MessageInitShape<typeof TxnRequestSchema>));

/** Most of these are invalid, or have become other commands. */
const damaged = fc
  .record({ one: fc.oneof(plain, conditional), at: fc.nat(), byte: fc.nat(255) })
  .map(({ one: item, at, byte }) => item.with(at % item.length, byte));

/** Mostly fast-path commands on a few keys. */
const unmarked = fc.oneof(
  { weight: 6, arbitrary: plain },
  { weight: 12, arbitrary: conditional },
  { weight: 2, arbitrary: damaged },
  { weight: 2, arbitrary: anyPut.map((request) => put(request)) },
  { weight: 1, arbitrary: anyTxn(1).map((request) => txn(request)) },
  { weight: 1, arbitrary: fc.constant(put({ key: bytes(''), value: bytes('x') })) },
  { weight: 3, arbitrary: fc.record({ key, prevKv: fc.boolean() }).map(del) },
  { weight: 1, arbitrary: fc.constantFrom(grant(8n), revoke(7n), compact(3), compact(9)) },
  { weight: 1, arbitrary: fc.constant(new Uint8Array([255, 255])) },
);

/** Few keys, so that many commands are retries, or reuse the key of another request. */
const hash = (count: number) => fc.nat(count).map((fill) => new Uint8Array(16).fill(fill));
const mark = fc.record({
  keyHash: fc.oneof({ weight: 20, arbitrary: hash(20) }, fc.constant(bytes('short'))),
  requestHash: hash(1),
  timeMs: fc.constantFrom(0, 1e12, 1e12 + 100_000, 2e12, 2 ** 52),
});
const command = fc.oneof(
  { weight: 2, arbitrary: unmarked },
  fc.tuple(mark, unmarked).map(([marked, inner]) => wrapOnce(marked, inner)),
);

/** An empty field that no code knows. It leaves the command to protobuf-es, and changes nothing else. */
const unknownField = [0xfa, 0x3f, 0x00];
const onGeneralPath = (item: Uint8Array) => new Uint8Array([...unknownField, ...item]);

/** Some of these limits are reached quickly. */
const anyLimits = fc.record({
  changes: fc.constantFrom(3, 1_000),
  replyBytes: fc.constantFrom(300, 100_000),
  entryReplyBytes: fc.constantFrom(700, 100_000),
  onceReplyBytes: fc.constantFrom(10, 100_000),
  onceRecords: fc.constantFrom(1, 1_000),
});

/** The message, or null if the command is invalid. */
function decodedBy(decode: (item: Uint8Array) => unknown, item: Uint8Array) {
  try {
    return decode(item);
  } catch {
    return null;
  }
}

function expectSameMessage(item: Uint8Array) {
  const expected = decodedBy((data) => fromBinary(CommandSchema, data), item);
  expect(decodedBy(decodeCommand, item)).toStrictEqual(expected);
}

describe('fast-path commands in one entry', () => {
  it('are decoded as protobuf-es decodes them', { tags: 'scaled' }, async () => {
    const withTtl = fc
      .record({ key, value: fc.string().map(bytes), ttlMs: fc.bigInt(-1n, 2n ** 62n) })
      .map((value) => encodeCommand({ case: 'ttlPut', value }));
    await fc.assert(
      fc.property(fc.oneof({ weight: 9, arbitrary: command }, withTtl), expectSameMessage),
      {
        numRuns: scaled(5_000),
      },
    );
  });

  it('may be deferred with an idempotency key, once responses are stored in memory', () => {
    const [keyHash, requestHash] = [new Uint8Array(16), new Uint8Array(16)];
    const marked = wrapOnce({ keyHash, requestHash, timeMs: 1 }, set('a'));
    const rules = [packedResponseRulesVersion - 1, packedResponseRulesVersion];
    expect(rules.map((version) => hasOnlyFastPathCommands(encodeBatch([marked], version)))).toEqual(
      [false, true],
    );
  });

  it('produce the same rows and results as those that protobuf-es decodes', {
    tags: ['long', 'scaled'],
  }, async () => {
    const entries = fc.array(fc.array(command, { maxLength: 30 }), { maxLength: 4 });
    await fc.assert(
      fc.property(entries, anyLimits, (written, limits) => {
        const together = new Machine(limits);
        const apart = new Machine(limits);
        for (const commands of [[grant(7n), grant(-9n)], ...written]) {
          expect(together.apply(...commands)).toEqual(apart.apply(...commands.map(onGeneralPath)));
          expect(together.dump()).toEqual(apart.dump());
        }
      }),
      { numRuns: scaled(200) },
    );
  });

  // Stored responses are hashed, so their bytes must equal those of members that use protobuf-es.
  it('have short responses that are encoded as protobuf-es encodes them', {
    tags: 'scaled',
  }, async () => {
    const request = fc.oneof(
      conditional,
      anyTxn(1).map((init) => txn(init)),
    );
    const by = fc.constantFrom(1n, 125n, 2n ** 32n, 2n ** 45n);
    await fc.assert(
      fc.property(by, fc.array(request, { maxLength: 30 }), (amount, commands) => {
        for (const result of new Machine().apply(bump(amount), ...commands)) {
          const response = result.ok && result.response.case === 'txn' && result.response.value;
          const ops = response && shortOpsOf(response);
          if (!ops) continue;
          const header = encodeHeader(Number(response.header?.revision));
          expect(encodeShortTxn(header, response.succeeded, ops)).toEqual(
            toBinary(TxnResponseSchema, response),
          );
        }
      }),
      { numRuns: scaled(200) },
    );
  });

  it('include an idempotent put, which is encoded as protobuf-es encodes it', () => {
    const [keyHash, requestHash] = [new Uint8Array(16).fill(1), new Uint8Array(16).fill(2)];
    const marked = { keyHash, requestHash, timeMs: Date.UTC(2030, 0) };
    const wrapped = wrapOnce(marked, set('a', 'b'));
    const decoded = fromBinary(CommandSchema, wrapped);
    expect(decoded.op.value).toMatchObject({ ...marked, timeMs: BigInt(marked.timeMs) });
    expect(toBinary(CommandSchema, decoded)).toEqual(wrapped);
    expect(fastPathCommandIn(wrapped)).toEqual(decoded);
  });

  it.each([2, 15, 16, 17, 31, 33, 100])('keep the order of %i puts', (count) => {
    const machine = new Machine();
    machine.apply(...Array.from({ length: count }, (_, n) => set(`k${n % 7}`, String(n))));
    expect(machine.machine.revision).toBe(1 + count);
    for (let n = Math.max(0, count - 7); n < count; n += 1) {
      const [kv] = machine.range({ key: bytes(`k${n % 7}`) }).kvs;
      expect(text(kv?.value ?? bytes('?'))).toBe(String(n));
      expect(Number(kv?.version)).toBe(Math.floor(n / 7) + 1);
    }
  });

  it('get retryable errors once the entry would change too many keys', () => {
    const machine = new Machine({ changes: 3 });
    const results = machine.apply(...['a', 'b', 'c', 'd', 'e'].map((key) => set(key)));
    const errors = results.map((result) => (result.ok ? 'ok' : result.error));
    expect(errors).toEqual(['ok', 'ok', 'ok', 'TooManyRequests', 'TooManyRequests']);
    expect(machine.contents()).toEqual(['a=', 'b=', 'c=']);
  });
});

function withCallers(): Machine {
  const machine = new Machine();
  machine.apply(
    ...[grant(7n), createToken(1, WRITE, ['a', 'e']), createToken(2, READ)],
    ...[auth.addRole('ann'), auth.allow('ann', Access.READWRITE, 'a', 'c')],
    ...[auth.allow('ann', Access.WRITE, 'd'), auth.allow('ann', Access.READ, 'e')],
  );
  return auth.enabled(machine, 'ann');
}

const byOperator = (item: Uint8Array) => asCaller({ kind: 'operator' }, item);
const tokenOf = (user: string) => auth.tokenFor(withCallers(), user);
const apiToken = (digit: number, hash = hashOf(digit)) =>
  ({ kind: 'apiToken', id: idOf(digit), hash }) as const;

describe('a fast-path command that names its caller', () => {
  it('is permitted, refused and attributed as one that protobuf-es decodes', {
    tags: 'scaled',
  }, async () => {
    const caller = fc.constantFrom<Parameters<typeof asCaller>[0] | null>(
      ...[null, { kind: 'operator' } as const],
      ...['ann', 'nobody'].map((name) => ({ kind: 'named', name }) as const),
      ...[tokenOf('ann'), tokenOf('root'), '', 'x'].map(
        (token) => ({ kind: 'token', token }) as const,
      ),
      ...[apiToken(1), apiToken(2), apiToken(1, hashOf(3))],
    );
    const named = fc
      .record({ by: caller, commands: fc.array(command, { maxLength: 4 }) })
      .map(({ by, commands }) => commands.map((item) => (by ? asCaller(by, item) : item)));
    const damagedEnvelopes = fc
      .record({ commands: named, at: fc.nat(60), byte: fc.nat(255) })
      .map(({ commands, at, byte }) => commands.map((item) => item.with(at % item.length, byte)));
    const change = fc
      .constantFrom(
        ...[auth.disable, auth.enable, auth.forbid('ann', 'a', 'c'), auth.revokeRole('ann', 'ann')],
        ...[auth.changePassword('ann', 'new'), auth.deleteUser('ann'), revokeToken(1)],
      )
      .map((item) => [byOperator(item)]);
    const part = fc.oneof({ weight: 10, arbitrary: named }, damagedEnvelopes, change);
    const entries = fc.array(fc.array(part, { maxLength: 10 }), { maxLength: 3 });
    await fc.assert(
      fc.property(entries, (written) => {
        const [together, apart] = [withCallers(), withCallers()];
        for (const commands of written.map((parts) => parts.flat())) {
          for (const item of commands) expectSameMessage(item);
          expect(together.apply(...commands)).toEqual(apart.apply(...commands.map(onGeneralPath)));
          expect(together.dump()).toEqual(apart.dump());
        }
      }),
      { numRuns: scaled(100) },
    );
  });

  it('is encoded as protobuf-es encodes it, and may be deferred unless it uses a lease', () => {
    const [free, leased] = [set('a', 'b'), put({ key: bytes('a'), lease: 7n })];
    expect(asCaller(apiToken(1), free)).toEqual(byToken(1, free));
    expect(asCaller({ kind: 'token', token: 't' }, free)).toEqual(
      auth.wrapped({ token: 't' }, free),
    );
    const isFast = (item: Uint8Array) => hasOnlyFastPathCommands(encodeBatch([item]));
    for (const by of [apiToken(1), { kind: 'operator' }, { kind: 'named', name: 'ann' }] as const)
      expect([free, leased].map((item) => isFast(asCaller(by, item)))).toEqual([true, false]);
  });

  it('is refused after a revocation in the same entry', () => {
    const write = asCaller(apiToken(1), set('a'));
    const results = withCallers().apply(write, byOperator(revokeToken(1)), write);
    expect(results.map((item) => item.ok || item.error)).toEqual([true, true, 'InvalidAuthToken']);
  });
});

const others = fc.constantFrom(
  del({ key: bytes('a') }),
  del({ key: bytes('a'), rangeEnd: bytes('z') }),
  put({ key: bytes('a'), lease: 7n }),
  put({ key: bytes('b'), ignoreValue: true }),
  txn({ success: [{ request: { case: 'requestPut', value: { key: bytes('c') } } }] }),
  grant(7n),
  revoke(7n),
  compact(3),
  compact(9),
);

describe('a put', () => {
  it("continues from its key's last write, whether that is cached or read", {
    tags: 'scaled',
  }, async () => {
    const entries = fc.array(
      fc.array(fc.oneof(plain, conditional, others), { minLength: 1, maxLength: 4 }),
    );
    await fc.assert(
      fc.property(entries, (written) => {
        const cached = new Machine();
        const restarted = new Machine();
        for (const commands of written) {
          restarted.reopen();
          expect(cached.apply(...commands)).toEqual(restarted.apply(...commands));
          expect(cached.leaseKeys(7n)).toEqual(restarted.leaseKeys(7n));
        }
        expect(cached.dump()).toEqual(restarted.dump());
      }),
      { numRuns: scaled(200) },
    );
  });

  it.each([3, 100])('restarts at version 1 after a range of %i keys was deleted', (count) => {
    const machine = new Machine();
    machine.apply(grant(7n));
    const puts = Array.from({ length: count }, (_, n) => set(`k${n}`));
    machine.apply(...puts);
    machine.apply(put({ key: bytes('k1'), lease: 7n }));
    machine.apply(del({ key: bytes('k'), rangeEnd: bytes('l') }));
    expect(machine.leaseKeys(7n)).toEqual([]);
    machine.apply(...puts);
    const { kvs } = machine.range({ key: bytes('k'), rangeEnd: bytes('l') });
    expect(kvs.map(({ version }) => version)).toEqual(puts.map(() => 1n));
  });

  it('reports whether it created its key, alone and with others', () => {
    const machine = new Machine();
    const created = (...commands: Uint8Array[]) =>
      machine
        .apply(...commands)
        .map((item) => item.ok && 'created' in item.response && item.response.created);
    expect(created(set('a'))).toEqual([true]);
    expect(created(set('a'), set('b'), set('b'))).toEqual([false, true, false]);
    expect(created(put({ key: bytes('b'), prevKv: true }))).toEqual([false]);
    machine.apply(del({ key: bytes('b') }));
    expect(created(put({ key: bytes('b'), prevKv: true }))).toEqual([true]);
  });

  it.each([
    ['an empty key', put({ key: bytes(''), value: bytes('x') }), 'EmptyKey'],
    ['a length beyond its end', set('a', 'b').subarray(0, -1), 'NotCapable'],
  ])('with %s is refused', (_, command, error) => {
    expect(new Machine().error(command)).toBe(error);
  });
});
