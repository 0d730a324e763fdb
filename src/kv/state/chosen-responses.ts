/**
 * Lets the response to a key that a caller has chosen outlast those to the client's random keys. When it reaches the
 * front of the queue (commands/once.ts), it moves to the back instead of being evicted, until it is a day old or the
 * limit of later chosen responses has been stored.
 *
 * Chosen responses are numbered for that limit. From rules 22 on, a record's `request` has these numbers after its hash:
 *
 * | Number | In | Meaning |
 * |---|---|---|
 * | `total` | Every record | The number of the newest chosen response so far |
 * | `number` | A chosen one | Its own number |
 * | `firstTime` | A chosen one | The time at which it was first stored |
 *
 * A record of older rules counts as chosen, and its `seq` is its number.
 */
import type { OnceRecord } from '../storage/response-rows.ts';

/** The length of the hash of an idempotency key or a request. */
export const hashBytes = 16;
const numberBytes = 6;

export interface Chosen {
  readonly number: number;
  readonly firstTime: number;
}

export const requestHashOf = ({ request }: OnceRecord): Uint8Array =>
  request.subarray(0, hashBytes);

/** The number of the newest chosen response at the time that this record was added. */
export const chosenTotalOf = (record: OnceRecord): number => numberAt(record, 0) ?? record.seq;

/** Returns null for the response to a random key. */
export function chosenOf(record: OnceRecord): Chosen | null {
  if (record.request.length === hashBytes) return { number: record.seq, firstTime: record.time };
  const [number, firstTime] = [numberAt(record, 1), numberAt(record, 2)];
  return number === null || firstTime === null ? null : { number, firstTime };
}

/** Returns a record's `request`. */
export function numbered(hash: Uint8Array, total: number, chosen: Chosen | null): Uint8Array {
  const numbers = chosen ? [total, chosen.number, chosen.firstTime] : [total];
  const request = new Uint8Array(hashBytes + numbers.length * numberBytes);
  request.set(hash);
  let at = hashBytes;
  for (const number of numbers)
    for (let byte = 0, unit = 1; byte < numberBytes; byte += 1, unit *= 256)
      request[at++] = number / unit;
  return request;
}

function numberAt({ request }: OnceRecord, index: number): number | null {
  const from = hashBytes + index * numberBytes;
  if (from + numberBytes > request.length) return null;
  let number = 0;
  for (let at = from + numberBytes - 1; at >= from; at -= 1)
    number = number * 256 + (request[at] as number);
  return number;
}
