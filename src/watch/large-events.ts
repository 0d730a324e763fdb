/**
 * Many watches of one key get the same event, each in a message of its own. A large one is decoded
 * once, so that all sessions of the isolate hold the same object, and what is made of that object
 * is made once too.
 */
import { fromBinary } from '@bufbuild/protobuf';
import { type Event, EventSchema } from '../api/gen/mvcc_pb.js';

/** Comparing the bytes of a smaller event costs more than its memory is worth. */
const largeBytes = 16 * 1024;
/** Of the events that are kept for the next session. A single one may be larger. */
const keptBytesMax = 2 * 1024 * 1024;

interface CachedEvent {
  readonly encoded: Uint8Array;
  readonly event: Event;
}

/** The latest first. */
let kept: readonly CachedEvent[] = [];

/** Several watches may be told the same list. */
const decoded = new WeakMap<readonly Uint8Array[], readonly Event[]>();

export function decodeEvents(encoded: readonly Uint8Array[]): readonly Event[] {
  const known = decoded.get(encoded);
  if (known) return known;
  const events = encoded.map(decodeEvent);
  decoded.set(encoded, events);
  return events;
}

export function decodeEvent(encoded: Uint8Array): Event {
  if (encoded.length < largeBytes) return fromBinary(EventSchema, encoded);
  const known = kept.find((one) => areEqual(one.encoded, encoded));
  if (known) return known.event;
  const event = fromBinary(EventSchema, encoded);
  let bytes = encoded.length;
  const others = kept.filter((one) => {
    bytes += one.encoded.length;
    return bytes <= keptBytesMax;
  });
  kept = [{ encoded, event }, ...others];
  return event;
}

/** Makes a text of an event, and keeps the text of a large event as long as the event. */
export function textOncePerEvent(make: (event: Event) => string): (event: Event) => string {
  const texts = new WeakMap<Event, string>();
  return (event) => {
    const known = texts.get(event);
    if (known !== undefined) return known;
    const text = make(event);
    if (text.length >= largeBytes) texts.set(event, text);
    return text;
  };
}

/** Compares four bytes at a time where both arrays are aligned alike, as in equal messages. */
function areEqual(one: Uint8Array, other: Uint8Array): boolean {
  const { length } = one;
  if (length !== other.length) return false;
  let at = 0;
  if (one.byteOffset % 4 === other.byteOffset % 4) {
    const head = (4 - (one.byteOffset % 4)) % 4;
    const words = Math.floor((length - head) / 4);
    const left = new Int32Array(one.buffer, one.byteOffset + head, words);
    const right = new Int32Array(other.buffer, other.byteOffset + head, words);
    for (let word = 0; word < words; word += 1) if (left[word] !== right[word]) return false;
    for (; at < head; at += 1) if (one[at] !== other[at]) return false;
    at = head + 4 * words;
  }
  for (; at < length; at += 1) if (one[at] !== other[at]) return false;
  return true;
}
