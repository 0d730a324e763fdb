/**
 * Tests ranges that are too large for the service. The bridge must return what a service without
 * the limit would.
 */
import { create, fromBinary, toBinary, toJson } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { CallFailed } from '../../../etcd/node/bridge/common/status.ts';
import { type ChunkedResponse, Ranges } from '../../../etcd/node/bridge/handlers/ranges.ts';
import { ResponseLimiter } from '../../../etcd/node/bridge/handlers/response-limiter.ts';
import {
  RangeRequest_SortOrder as Order,
  type RangeRequest,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
  RangeRequest_SortTarget as Target,
} from '../../../src/common/gen/rpc_pb.js';
import { type EtcdErrorName, etcdErrors } from '../../../src/common/protocol/errors.ts';
import { joinBytes } from '../../../src/common/util/bytes.ts';
import { drain } from '../../../src/kv/reads/range.ts';
import { bytes, compact, del, Machine, type RangeInit, set, zero } from '../../kv/support.ts';
import { testCallContext } from '../../support/call-context.ts';

/** The limit fits just over ten records, as the real limit fits ten of the largest. */
const replyBytes = 10 * (128 + 4 + 100) + 100;
const keysCount = 95;
const keyAt = (n: number) => `k/${String(n).padStart(2, '0')}`;
const all = { key: zero, rangeEnd: zero };

/** Returns a store with keys at revisions 2 to 96, and every tenth key written again. */
function populatedMachine(limits: { replyBytes: number }): Machine {
  const machine = new Machine(limits);
  for (let n = 0; n < keysCount; n += 1) machine.apply(set(keyAt(n), 'v'.repeat(n)));
  for (let n = 0; n < keysCount; n += 10) machine.apply(set(keyAt(n), 'again'));
  return machine;
}

const refusal = (name: EtcdErrorName) =>
  new CallFailed(etcdErrors[name].code, etcdErrors[name].message);

interface Service {
  readonly replyBytes?: number;
  /** The limits on one response, on the part that is kept in memory, and on all responses. */
  readonly bytesMax?: number;
  readonly keptMax?: number;
  readonly mebibytesOfAll?: number;
  /** Runs before each page except the first. May throw. */
  readonly between?: (machine: Machine, next: RangeRequest) => void;
}

function setUp({
  between = () => {},
  bytesMax = 1e6,
  keptMax = 1e6,
  mebibytesOfAll = 1,
  ...service
}: Service = {}) {
  const machine = populatedMachine({ replyBytes: service.replyBytes ?? replyBytes });
  const pages: RangeRequest[] = [];
  const upstream = {
    call: async (_: string, body: Uint8Array) => {
      const request = fromBinary(RangeRequestSchema, body);
      if (pages.length > 0) between(machine, request);
      const result = drain(machine.machine.range(request));
      if (!result.ok) throw refusal(result.error);
      pages.push(request);
      return toBinary(RangeResponseSchema, result.response);
    },
  };
  const limiter = new ResponseLimiter(upstream, { mebibytes: mebibytesOfAll, smallBytes: 0 });
  const ranges = new Ranges(limiter, bytesMax, keptMax);
  const readRange = async (init: RangeInit, signal?: AbortSignal): Promise<RangeResponse> => {
    const request = toBinary(RangeRequestSchema, create(RangeRequestSchema, init));
    const context = testCallContext(signal && { signal });
    const response = await ranges.call('kv/range', request, context);
    return fromBinary(RangeResponseSchema, await collect(response));
  };
  return { readRange, pages };
}

async function collect(response: Uint8Array | ChunkedResponse): Promise<Uint8Array> {
  if (response instanceof Uint8Array) return response;
  const parts: Uint8Array[] = [];
  for await (const part of response.parts) parts.push(part);
  const all = joinBytes(parts);
  expect(all.length).toBe(response.bytes);
  return all;
}

const asJson = (response: RangeResponse) => toJson(RangeResponseSchema, response);

/** Updates, deletes and creates keys before, within and after the pages that have been read. */
function write(machine: Machine): void {
  for (let n = 0; n < keysCount; n += 7) machine.apply(set(keyAt(n), 'later'));
  machine.apply(del({ key: bytes(keyAt(50)), rangeEnd: bytes(keyAt(60)) }), set('k/5', 'new'));
}

it.each<[string, Omit<RangeInit, '$typeName'>]>([
  ['everything', {}],
  ['a prefix', { key: bytes('k/'), rangeEnd: bytes('k0') }],
  ['an interval', { key: bytes(keyAt(13)), rangeEnd: bytes(keyAt(77)) }],
  ['a limit within a page', { limit: 31n }],
  ['a limit at the end of a page', { limit: 40n }],
  ['a limit that is met exactly', { limit: 95n }],
  ['a limit above all', { limit: 1_000n }],
  ['an old revision', { revision: 70n }],
  ['keys alone', { keysOnly: true }],
  ['those modified since', { minModRevision: 20n }],
  ['those modified until, and a limit', { maxModRevision: 80n, limit: 50n }],
  ['those created between', { minCreateRevision: 12n, maxCreateRevision: 60n }],
  ['in ascending order', { sortOrder: Order.ASCEND }],
  ['in descending order', { sortOrder: Order.DESCEND }],
  ['the last ones', { sortOrder: Order.DESCEND, limit: 33n, minModRevision: 9n }],
  ['any member’s state', { serializable: true }],
])(
  '%s: all pages are read at one revision, despite concurrent writes',
  { tags: 'long' },
  async (_, options) => {
    const unlimited = populatedMachine({ replyBytes: Number.POSITIVE_INFINITY });
    const { readRange, pages } = setUp({ between: write });
    const init = { ...all, ...options };
    expect(asJson(await readRange(init))).toEqual(asJson(unlimited.range(init)));
    expect(pages.length).toBeGreaterThan(1);
    // The result is the same if little is kept in memory, and the rest is read a second time.
    const again = setUp({ between: write, keptMax: 1_500, mebibytesOfAll: 5 / 1024 });
    expect(asJson(await again.readRange(init))).toEqual(asJson(unlimited.range(init)));
  },
);

it('small records are read in large pages', async () => {
  // The limit is too small for all records, which the service counts as 16,605 bytes, but fits all
  // except the first ten.
  const { readRange, pages } = setUp({ replyBytes: 16_000 });
  expect((await readRange(all)).kvs.length).toBe(keysCount);
  expect(pages.length).toBe(2);
});

it('a compaction restarts a range at the current revision, and fails one at an old revision', async () => {
  const once = () => {
    let pages = 0;
    return (machine: Machine) => {
      pages += 1;
      if (pages === 9) machine.apply(set('k/new'), compact(machine.machine.revision + 1));
    };
  };
  const response = await setUp({ between: once(), mebibytesOfAll: 6 / 1024 }).readRange(all);
  expect(response.kvs.length).toBe(keysCount + 1);
  expect(response.count).toBe(BigInt(response.kvs.length));
  const old = setUp({ between: once() }).readRange({ ...all, revision: 100n });
  await expect(old).rejects.toMatchObject(etcdErrors.Compacted);
});

it('a range fails as compacted if every attempt is overtaken by a compaction', async () => {
  const between = (machine: Machine) => {
    machine.apply(set('k/new'));
    machine.apply(compact(machine.machine.revision));
  };
  await expect(setUp({ between }).readRange(all)).rejects.toMatchObject(etcdErrors.Compacted);
});

it('a range fails instead of being truncated if its remainder is compacted before it is sent', async () => {
  let last = '';
  const between = (machine: Machine, next: RangeRequest) => {
    const key = new TextDecoder().decode(next.key);
    if (key < last) machine.apply(set('k/new'), compact(machine.machine.revision + 1));
    last = key;
  };
  const call = setUp({ between, keptMax: 1_500 }).readRange(all);
  await expect(call).rejects.toMatchObject(etcdErrors.Compacted);
});

it("a range that is not sorted by key fails with the service's size error", async () => {
  const sorted = setUp().readRange({ ...all, sortTarget: Target.MOD });
  await expect(sorted).rejects.toMatchObject(etcdErrors.ReplyTooLarge);
});

describe('memory is bounded:', () => {
  /** A response has about 6 KiB. */
  const KiB = 1 / 1024;

  it('a response above the size limit is refused', async () => {
    const { readRange } = setUp({ bytesMax: 4 * 1024 });
    const message = expect.stringContaining('set a limit and read the range in pages');
    await expect(readRange(all)).rejects.toMatchObject({ code: 8, message });
    expect((await readRange({ ...all, limit: 50n })).kvs.length).toBe(50);
  });

  it('all responses share a limit until their clients have read them or disconnected', async () => {
    const { readRange } = setUp({ mebibytesOfAll: 10 * KiB });
    const calls = [new AbortController(), new AbortController()] as const;
    await readRange(all, calls[0].signal);
    await expect(readRange(all, calls[1].signal)).rejects.toMatchObject({ code: 8 });
    for (const call of calls) call.abort();
    expect((await readRange(all)).kvs.length).toBe(keysCount);
  });

  it('a call that is cancelled between two pages releases its memory', async () => {
    const call = new AbortController();
    const { readRange } = setUp({
      mebibytesOfAll: 10 * KiB,
      between: () => call.abort(),
    });
    await expect(readRange(all, call.signal)).rejects.toMatchObject({ code: 1 });
    expect((await readRange(all)).kvs.length).toBe(keysCount);
  });
});
