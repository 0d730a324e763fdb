/** The cache of encoded watch responses, which the bridge and the Worker both use. */
import { create } from '@bufbuild/protobuf';
import { expect, it, vi } from 'vitest';
import { EventSchema } from '../../../src/common/gen/mvcc_pb.js';
import { type WatchResponse, WatchResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { oncePerResponse } from '../../../src/watch/once-per-response.ts';

const event = create(EventSchema);
const response = (watchId: bigint, revision = 1n, events = [event]) =>
  Object.assign(create(WatchResponseSchema, { watchId, header: { revision } }), { events });

it('encodes the same events once for each watch ID', () => {
  const encode = vi.fn(
    (message: WatchResponse) => `${message.watchId}@${message.header?.revision}`,
  );
  const cached = oncePerResponse(encode);
  expect([0n, 1n, 0n, 1n].map((id) => cached(response(id)))).toEqual(['0@1', '1@1', '0@1', '1@1']);
  expect(encode).toHaveBeenCalledTimes(2);
  expect([0n, 1n].map((id) => cached(response(id, 2n)))).toEqual(['0@2', '1@2']);
  cached(response(1n, 2n, [create(EventSchema)]));
  expect(encode).toHaveBeenCalledTimes(5);
});

it('keeps only the last of several large responses', () => {
  const encode = vi.fn(() => new Uint8Array(1_000_000));
  const cached = oncePerResponse(encode);
  for (const id of [0n, 0n, 1n, 0n]) cached(response(id));
  expect(encode).toHaveBeenCalledTimes(3);
});
