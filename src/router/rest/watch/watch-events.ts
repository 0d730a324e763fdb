/** The query and the messages of a watch on /v1. Each message contains one whole revision. */
import { type Event, Event_EventType } from '../../../common/gen/mvcc_pb.js';
import { formatOncePerEvent } from '../../../watch/large-events.ts';
import type { WatchMessage, WatchSpec } from '../../../watch/message.ts';
import { safeNumber } from '../../routing/call.ts';
import {
  base64,
  bytes,
  choice,
  eventSourceQuery,
  flag,
  type QueryOf,
  revision,
  text,
} from '../../routing/params.ts';
import { Refusal } from '../../routing/problems.ts';
import { type Interval, intervalOf, requireNonEmpty } from '../keys/interval.ts';
import { itemOf, keyText } from '../keys/item.ts';

export interface EncodedChange {
  readonly revision: number;
  /** JSON without the braces: `"revision":7,"events":[…]`. */
  readonly fields: string;
}

/** Groups the events of a message by revision, in order. */
export function changesOf({ events }: Extract<WatchMessage, { type: 'events' }>): EncodedChange[] {
  const changes: { revision: number; events: string[] }[] = [];
  for (const event of events) {
    const revision = safeNumber(event.kv?.modRevision ?? 0n);
    const last = changes.at(-1);
    if (last?.revision === revision) last.events.push(textOf(event));
    else changes.push({ revision, events: [textOf(event)] });
  }
  return changes.map(({ revision, events }) => {
    const fields = `${jsonFields({ revision })},"events":[${events.join(',')}]`;
    return { revision, fields };
  });
}

/** Returns the JSON of an object without its braces, to be joined with other fields. */
export function jsonFields(object: object): string {
  return JSON.stringify(object).slice(1, -1);
}

const textOf = formatOncePerEvent((event) => JSON.stringify(eventOf(event)));

export function eventOf({ type, kv, prevKv }: Event, keysOnly = false): object {
  if (!kv) throw new Error('an event is missing its key');
  const previous = prevKv ? { previous: itemOf(prevKv) } : {};
  if (type === Event_EventType.DELETE) {
    const revision = safeNumber(kv.modRevision);
    return { type: 'delete', ...keyText(kv.key), mod_revision: revision, ...previous };
  }
  return { type: 'put', ...itemOf(kv, keysOnly), ...previous };
}

/** In a tenant with replicas, the default is `nearest`. */
export const watchVia = choice('leader', 'nearest');

export const watchQuery = {
  end: bytes,
  from: revision,
  key: bytes,
  key64: base64,
  only: choice('put', 'delete', 'put,delete', 'delete,put'),
  prefix: bytes,
  prev: flag,
  progress: flag,
  start: bytes,
  ticket: text,
  via: watchVia,
  ...eventSourceQuery,
};
type WatchQuery = QueryOf<typeof watchQuery>;

/** The keys that a query names: one key, a prefix, or a range. */
export function namedKeys(
  query: Pick<WatchQuery, 'key' | 'key64' | 'prefix' | 'start' | 'end'>,
): Interval {
  const { key64, prefix, start, end } = query;
  const key = query.key ?? key64;
  if (key === null) return requireNonEmpty(intervalOf(query));
  if ([query.key, key64, prefix, start, end].filter((given) => given !== null).length > 1)
    throw new Refusal('bad-request', 'specify exactly one of key, key64, prefix, or start and end');
  if (key.length === 0) throw new Refusal('bad-request', 'the key must not be empty');
  return { key, rangeEnd: new Uint8Array() };
}

/** `after` is the last revision that the client has seen, or null if it reports none. */
export function specOf(query: WatchQuery, after: number | null): WatchSpec {
  const { noPut, noDelete } = filtersOf(query.only);
  return {
    ...namedKeys(query),
    // The URL of a client that reconnects still has the `from` of its first request.
    from: BigInt(after !== null ? after + 1 : (query.from ?? 0)),
    prevKv: query.prev,
    noPut,
    noDelete,
  };
}

/** Any other value selects both event types. */
export function filtersOf(only: string | null): { noPut: boolean; noDelete: boolean } {
  return { noPut: only === 'delete', noDelete: only === 'put' };
}
