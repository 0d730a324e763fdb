/** Compatibility of the messages between older and newer code in one group. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { BirthRecordSchema, EnvelopeSchema, MessageSchema } from '../../src/common/gen/peer_pb.js';
import { fromWire, toWire } from '../../src/node-do/codec.ts';
import { EnvelopeReader, Envelopes } from '../../src/node-do/peers/envelopes.ts';
import { thisCode } from '../../src/node-do/platform.ts';
import type { MemberId, Message } from '../../src/raft/types.ts';

const route = { from: '1.a' as MemberId, to: '2.b' as MemberId, boot: 3 };

describe('an envelope', () => {
  it('is decoded like protobuf-es does, in the current field order and in that of older code', () => {
    const birth = create(BirthRecordSchema, { groupId: 'group' });
    const envelopes = new Envelopes({ self: route.from, boot: route.boot, birth }, thisCode);
    const reader = new EnvelopeReader();
    const message: Message = { ...route, term: 4, type: 'timeoutNow' };
    const read = (to: string, count: number, traceparents: string[] = []) => {
      const body = envelopes.encode(to as MemberId, Array(count).fill(message), traceparents);
      const envelope = fromBinary(EnvelopeSchema, body);
      expect(reader.read(body)).toEqual(envelope);
      expect(reader.read(toBinary(EnvelopeSchema, envelope))).toEqual(envelope);
      return [envelope.to?.place, envelope.messages.length, envelope.birth, envelope.traceparents];
    };
    expect(read('2.b', 1)).toEqual([2, 1, birth, []]);
    envelopes.markResponded(route.to);
    expect(read('2.b', 2, ['span'])).toEqual([2, 2, undefined, ['span']]);
    for (const count of [1, 3, 0]) expect(read('2.b', count)).toEqual([2, count, undefined, []]);
    expect(read('3.c', 1)).toEqual([3, 1, birth, []]);
  });
});

describe('an encoded suspicion', () => {
  const messages = [
    { ...route, term: 4, type: 'suspicion', echoMs: 9_700 },
    { ...route, term: 4, type: 'preVote', lastIndex: 5, lastTerm: 4, echoMs: 9_700 },
  ] satisfies Message[];

  it.each(messages)('carries how long it may be forwarded: $type', (message) => {
    expect(fromWire(toWire(message), route)).toEqual(message);
  });

  it('from older code is not forwarded', () => {
    const message = create(MessageSchema, { term: 4n, body: { case: 'suspicion', value: {} } });
    expect(fromWire(message, route)).toMatchObject({ type: 'suspicion', echoMs: 0 });
  });
});
