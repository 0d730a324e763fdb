/**
 * GET /v1/changes: the history of keys, in pages, oldest or newest first. A cursor pins the
 * revision range of the first page, so paging terminates although the keys keep changing.
 *
 * A cursor is the base64url of `{asc|desc}.{from}.{to}.{revision}.{index in the revision}`. If its request has selected
 * keys, `from` has a leading zero.
 */
import { create } from '@bufbuild/protobuf';
import { base64Encode } from '@bufbuild/protobuf/wire';
import {
  type KeyChanges,
  KeyChangesSchema,
  MomentSchema,
  type ReadChanges,
  ReadChangesSchema,
} from '../../../common/gen/history_pb.js';
import { Event_EventType, EventSchema } from '../../../common/gen/mvcc_pb.js';
import type { PointInTime } from '../../../common/util/parse-time.ts';
import { prepareRead } from '../../../group/prepare.ts';
import { prefers } from '../../http/accept.ts';
import { utf8Text } from '../../http/query.ts';
import { type Call, json, safeNumber, sendRequest } from '../../routing/call.ts';
import { nextLink } from '../../routing/next-link.ts';
import {
  base64,
  bytes,
  choice,
  flag,
  integer,
  type Param,
  type QueryOf,
  timeout,
} from '../../routing/params.ts';
import { pointInTimeParam, pointInTimeRange } from '../../routing/point-in-time.ts';
import { Refusal } from '../../routing/problems.ts';
import { withPrefix } from '../keys/interval.ts';
import { orderOf } from '../list/cursor.ts';
import { eventOf, namedKeys } from '../watch/watch-events.ts';

const defaultLimit = 100;
const limitMax = 1_000;

interface ChangesCursor {
  readonly order: 'asc' | 'desc';
  readonly isNamed: boolean;
  readonly from: number;
  readonly to: number;
  readonly revision: number;
  readonly sub: number;
}

const cursorPattern = /^(asc|desc)\.(0?)(\d{1,16})\.(\d{1,16})\.(\d{1,16})\.(\d{1,6})$/;

const cursor: Param<ChangesCursor | null> = {
  schema: base64.schema,
  absent: null,
  read: (value, name) => readCursor(utf8Text(base64.read(value, name) ?? new Uint8Array()) ?? ''),
};

function readCursor(text: string): ChangesCursor {
  const [, order, mark, ...numbers] = cursorPattern.exec(text) ?? [];
  if (order === undefined)
    throw new Refusal('bad-request', 'invalid cursor; pass next_cursor from the previous page');
  const [from = 0, to = 0, revision = 0, sub = 0] = numbers.map(Number);
  return {
    order: order === 'desc' ? 'desc' : 'asc',
    isNamed: mark === '0',
    from,
    to,
    revision,
    sub,
  };
}

export const changesQuery = {
  cursor,
  end: bytes,
  from: pointInTimeParam,
  key: bytes,
  key64: base64,
  keys_only: flag,
  limit: integer(1, limitMax),
  order: choice('asc', 'desc'),
  prefix: bytes,
  start: bytes,
  timeout,
  to: pointInTimeParam,
};
type ChangesQuery = QueryOf<typeof changesQuery>;

export async function readChanges(call: Call, query: ChangesQuery): Promise<Response> {
  const request = requestOf(query);
  const data = await sendRequest(
    call,
    prepareRead({ case: 'changes', value: request }),
    KeyChangesSchema,
  );
  const { message, headers } = data;
  const changes = changesIn(message, query.keys_only);
  const next = nextCursor(message, request.descending, namesKeys(query));
  const linked = { ...headers, vary: 'accept', ...nextLink(call, next) };
  if (prefers(call.request, 'application/x-ndjson', 'application/json')) {
    const lines = changes.map((change) => `${JSON.stringify(change)}\n`).join('');
    return new Response(lines, { headers: { ...linked, 'content-type': 'application/x-ndjson' } });
  }
  const compacted = safeNumber(message.compactRevision);
  const body = {
    changes,
    next_cursor: next,
    compact_revision: compacted === 0 ? null : compacted,
    revision: safeNumber(message.to),
  };
  return json(body, linked);
}

function namesKeys({ key, key64, prefix, start, end }: ChangesQuery): boolean {
  return [key, key64, prefix, start, end].some((given) => given !== null);
}

function requestOf(query: ChangesQuery): ReadChanges {
  const { cursor } = query;
  const isNamed = namesKeys(query);
  if (cursor?.isNamed && !isNamed)
    throw new Refusal(
      'bad-request',
      "the cursor belongs to certain keys; repeat the first page's key, prefix or range",
    );
  const request = create(ReadChangesSchema, {
    ...(isNamed ? namedKeys(query) : withPrefix(new Uint8Array())),
    descending: orderOf(query.order, cursor?.order) !== 'asc',
    limit: query.limit ?? defaultLimit,
    keysOnly: query.keys_only,
  });
  const { from, to } = cursor
    ? { from: { revision: cursor.from }, to: { revision: cursor.to } }
    : pointInTimeRange(query.from, query.to);
  if (from) request.from = wirePointInTime(from);
  if (to) request.to = wirePointInTime(to);
  if (cursor) {
    const { revision, sub } = cursor;
    request.after = { $typeName: 'quorate.v1.ChangePosition', revision: BigInt(revision), sub };
  }
  return request;
}

function wirePointInTime(point: PointInTime) {
  const value =
    'revision' in point
      ? ({ case: 'revision', value: BigInt(point.revision) } as const)
      : ({ case: 'timeMs', value: BigInt(point.timeMs) } as const);
  return create(MomentSchema, { moment: value });
}

function nextCursor(
  { next, from, to }: KeyChanges,
  descending: boolean,
  isNamed: boolean,
): string | null {
  if (!next) return null;
  const text = [
    descending ? 'desc' : 'asc',
    isNamed ? `0${from}` : from,
    to,
    next.revision,
    next.sub,
  ].join('.');
  return base64Encode(new TextEncoder().encode(text), 'url');
}

interface RevisionChange {
  readonly revision: number;
  readonly time: string | null;
  readonly who: string | null;
  readonly events: object[];
}

/** Groups the events into one change for each revision. */
function changesIn({ changes }: KeyChanges, keysOnly: boolean): RevisionChange[] {
  const found: RevisionChange[] = [];
  for (const { kv, timeMs, who } of changes) {
    if (!kv) throw new Error('a change is missing its key');
    const type = kv.version === 0n ? Event_EventType.DELETE : Event_EventType.PUT;
    const event = eventOf(create(EventSchema, { type, kv }), keysOnly);
    const revision = safeNumber(kv.modRevision);
    const last = found.at(-1);
    if (last?.revision === revision) last.events.push(event);
    else found.push({ revision, ...timeAndAuthor(timeMs, who), events: [event] });
  }
  return found;
}

/** Changes that were written before timestamps were recorded have neither a time nor an author. */
function timeAndAuthor(timeMs: bigint, who: string): Pick<RevisionChange, 'time' | 'who'> {
  return timeMs === 0n
    ? { time: null, who: null }
    : { time: new Date(safeNumber(timeMs)).toISOString(), who };
}
