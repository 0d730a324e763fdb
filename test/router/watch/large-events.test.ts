/** Sessions that receive the same large event share its decoded and serialized forms. */
import { create, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { EventSchema } from '../../../src/common/gen/mvcc_pb.js';
import { decodeEvent, formatOncePerEvent } from '../../../src/watch/large-events.ts';
import { bytes } from '../../kv/support.ts';

const large = 100_000;

/** Encodes an event at offset `at` of its buffer, as if it were part of a larger message. */
function encoded(value: string, at = 0): Uint8Array {
  const kv = { key: bytes('a'), value: bytes(value), modRevision: 7n };
  const event = toBinary(EventSchema, create(EventSchema, { kv }));
  const message = new Uint8Array(at + event.length + 3);
  message.set(event, at);
  return message.subarray(at, at + event.length);
}

const textIn = (event: Uint8Array) => new TextDecoder().decode(decodeEvent(event).kv?.value);

describe('a large event that many watches receive', () => {
  it('is decoded and serialized once', () => {
    let count = 0;
    const textOf = formatOncePerEvent(({ kv }) => {
      count += 1;
      return String(kv?.value);
    });
    const events = [0, 0, 1, 5, 6].map((at) => decodeEvent(encoded('x'.repeat(large), at)));
    expect(new Set(events).size).toBe(1);
    expect(new Set(events.map(textOf)).size).toBe(1);
    expect(count).toBe(1);
  });

  it('is never confused with another event, wherever the two differ', () => {
    const value = 'x'.repeat(large);
    for (const at of [0, 1, 2, 3])
      for (const position of [
        0,
        1,
        2,
        3,
        4,
        large / 2,
        large - 4,
        large - 3,
        large - 2,
        large - 1,
      ]) {
        const other = `${value.slice(0, position)}y${value.slice(position + 1)}`;
        expect(textIn(encoded(value, at)) === value).toBe(true);
        expect(textIn(encoded(other, at)) === other).toBe(true);
      }
  });
});
