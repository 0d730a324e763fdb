/**
 * Reports who leads an election from now on: each leader, and each value that a leader proclaims.
 */

import { create } from '@bufbuild/protobuf';
import { type KeyValue, Event_EventType as Kind } from '../../common/gen/mvcc_pb.js';
import {
  RangeResponseSchema,
  type ResponseHeader,
  ResponseHeaderSchema,
} from '../../common/gen/rpc_pb.js';
import { confirmedError } from '../../control/tenants/refusal.ts';
import { prepareRange } from '../../group/prepare.ts';
import type { WatchSession } from '../../group/watch/session.ts';
import { type Caller, RequestFailed, readWithRetry } from './caller.ts';
import { firstOf, type Prefix } from './keys.ts';
import { headerOf } from './queue.ts';

export interface Leadership {
  /** Its revision is that of the key's change, or of the read that found the leader. */
  readonly header: ResponseHeader;
  readonly kv: KeyValue;
}

/**
 * Yields until the session closes, and yields nothing while there is no leader. Throws
 * RequestFailed if no member accepts its watches.
 */
export async function* observe(
  caller: Caller,
  prefix: Prefix,
  session: WatchSession,
): AsyncGenerator<Leadership, void> {
  for (let slot = 0; ; slot += 2) {
    const first = prepareRange(firstOf(prefix));
    const { kvs, header } = await readWithRetry(caller, first, RangeResponseSchema);
    const now = headerOf({ header });
    let leader: Leadership | null = kvs[0] === undefined ? null : { header: now, kv: kvs[0] };
    if (leader === null) {
      // The first key that is put will lead.
      session.watch(slot, { ...prefix, from: now.revision + 1n, noDelete: true });
      const [event] = (await nextEvents(caller, session, slot)) ?? [null];
      session.cancel(slot);
      if (event === null) return;
      if (!event?.leadership) continue;
      leader = event.leadership;
    }
    yield leader;
    const { key } = leader.kv;
    const from = leader.header.revision + 1n;
    session.watch(slot + 1, { key, rangeEnd: new Uint8Array(), from });
    for (let keyExists = true; keyExists;) {
      const events = await nextEvents(caller, session, slot + 1);
      if (events === null) return;
      for (const { leadership } of events) {
        if (leadership === null) break;
        yield leadership;
      }
      keyExists = events.length > 0 && events.every((event) => event.leadership !== null);
    }
    session.cancel(slot + 1);
  }
}

/** `leadership` is null if the key was deleted. */
interface KeyEvent {
  readonly leadership: Leadership | null;
}

/**
 * Returns null if the session has closed. Returns an empty list if the key's history is
 * unavailable, in which case the caller must read the key again.
 */
async function nextEvents(
  caller: Caller,
  session: WatchSession,
  slot: number,
): Promise<KeyEvent[] | null> {
  for await (const message of session) {
    if (!('slot' in message) || message.slot !== slot || message.type === 'created') continue;
    if (message.type === 'denied')
      throw new RequestFailed(await confirmedError(caller, message.error), false, '');
    if (message.type !== 'events') return [];
    return message.events.flatMap(({ type, kv }): KeyEvent[] => {
      if (type === Kind.DELETE) return [{ leadership: null }];
      if (kv === undefined) return [];
      const header = create(ResponseHeaderSchema, { ...message.header, revision: kv.modRevision });
      return [{ leadership: { header, kv } }];
    });
  }
  return null;
}
