/** Short lists and reads of several keys share calls, and large ones are not sent twice. */
import { create } from '@bufbuild/protobuf';
import { beforeEach, expect, it, vi } from 'vitest';
import { MemberReplySchema } from '../../src/common/gen/member_pb.js';
import { RangeRequestSchema, TxnRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { operator } from '../../src/group/credentials.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { type PreparedRequest, prepareRange, prepareTxn } from '../../src/group/prepare.ts';
import { sendPrepared } from '../../src/group/send-prepared.ts';
import {
  type FakeMembers,
  failure,
  fakeMembers,
  useIsolateWithLeader,
} from '../router/support/members.ts';

useIsolateWithLeader(1);

const [key, rangeEnd] = [Uint8Array.of(1), Uint8Array.of(2)];
const range = (fields = {}) => prepareRange(create(RangeRequestSchema, { key, ...fields }));
const get = { request: { case: 'requestRange' as const, value: { key } } };
const list = range({ rangeEnd, limit: 1_000n });
const getMany = prepareTxn(create(TxnRequestSchema, { success: Array(10).fill(get) }));

let fake: FakeMembers;
let replyBytes: number;
beforeEach(() => {
  replyBytes = 4_000;
  fake = fakeMembers(({ request: { replyBytesMax } }) =>
    replyBytesMax > 0 && replyBytes > replyBytesMax
      ? failure('ReplyTooLarge')
      : create(MemberReplySchema, {
          outcome: { case: 'response', value: new Uint8Array(replyBytes) },
        }),
  );
});

/** Returns the number of requests that reached the member, and the sizes of their batches. */
async function atOnce(reads: PreparedRequest[]) {
  fake.sent.length = fake.batchSizes.length = 0;
  const deadline = startDeadline(5_000, steadyMs());
  const caller = { env: fake.env, tenant: defaultTenant, credentials: operator, deadline };
  const results = reads.map((read) => sendPrepared({ ...caller, keepBatch() {} }, read));
  await vi.advanceTimersByTimeAsync(100);
  for (const result of await Promise.all(results))
    expect(result).toHaveProperty('response.length', replyBytes);
  return [fake.sent.length, fake.batchSizes.toSorted((a, b) => a - b)];
}

it.each([
  ['lists', list],
  ['reads of ten keys', getMany],
])('short %s share a call, but not that of the gets', async (_, read) => {
  await atOnce([read]);
  expect(await atOnce([...Array(20).fill(read), range(), range()])).toEqual([22, [2, 19]]);
});

it('a large list is sent once if it is alone, or if recent ones were large', async () => {
  await atOnce([list]);
  replyBytes = 100_000;
  expect(await atOnce([list])).toEqual([1, []]);
  expect(await atOnce(Array(20).fill(list))).toEqual([20, []]);
});

it('a list that turns out to be large is repeated alone, and counts once against the rate limit', async () => {
  await atOnce([list]);
  replyBytes = 100_000;
  expect(await atOnce(Array(5).fill(list))).toEqual([9, [4]]);
  expect(fake.sent.filter(({ request }) => !request.isFollowUp)).toHaveLength(5);
});

it.each([{ sortTarget: 2 }, { minModRevision: 5n }, { countOnly: true }])(
  'a range with %o may take long, and shares no call',
  async (fields) => {
    await atOnce([list]);
    expect(await atOnce(Array(5).fill(range({ rangeEnd, ...fields })))).toEqual([5, []]);
  },
);
