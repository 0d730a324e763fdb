/**
 * GET /v1/locks: lists each lock with its holder and its waiting clients. Elections use the same
 * keys, so they are listed too.
 */
import { base64Encode } from '@bufbuild/protobuf/wire';
import { LockPageSchema, type LockPlace } from '../../../common/gen/browse_pb.js';
import { prepareRead } from '../../../group/prepare.ts';
import { utf8Text } from '../../http/query.ts';
import { kindOf } from '../../locks/kind.ts';
import { type Call, json, safeNumber, sendRequest } from '../../routing/call.ts';
import { nextLink } from '../../routing/next-link.ts';
import { base64, bytes, integer, type QueryOf, timeout } from '../../routing/params.ts';
import { keyText, trimPartialCharacter } from '../keys/item.ts';
import { blockerOf } from './blockers.ts';

const limitDefault = 100;
const limitMax = 1_000;

export const locksQuery = { cursor: base64, limit: integer(1, limitMax), prefix: bytes, timeout };

export async function listLocks(
  call: Call,
  { cursor, limit, prefix }: QueryOf<typeof locksQuery>,
): Promise<Response> {
  const none = new Uint8Array();
  const value = { after: cursor ?? none, limit: limit ?? limitDefault, prefix: prefix ?? none };
  const data = await sendRequest(call, prepareRead({ case: 'listLocks', value }), LockPageSchema);
  const { locks, next } = data.message;
  const items = locks.map(({ name, places: entries, count }) => {
    const { key, key_encoding: name_encoding } = keyText(name);
    const [first] = entries;
    const clients = entries.filter(({ kv }) => kv && !blockerOf(name, kv));
    const blocker = first?.kv && blockerOf(name, first.kv);
    const holder = {
      ...(first && queueEntryJson(first)),
      ...(blocker && { owner: null, lease: null, blocked_by: blocker }),
    };
    const queue = clients.filter((entry) => entry !== first).map(queueEntryJson);
    const unread = safeNumber(count) - entries.length;
    // If the entries end with an ordinary key, so may the rest. A listed lock has at least one client.
    const waiting =
      queue.length + (clients.at(-1) === entries.at(-1) ? unread : Number(!clients[0]));
    const encoding = name_encoding ? { name_encoding } : {};
    // A waiter's value may be its owner, so only a holder's is taken for a candidate's.
    const client = clients[0]?.kv;
    const kind = client ? kindOf(blocker ? { ...client, value: none } : client) : 'lock';
    return { name: key, ...encoding, kind, ...holder, waiting, queue };
  });
  const next_cursor = next.length === 0 ? null : base64Encode(next, 'url');
  const body = { locks: items, next_cursor, revision: data.revision };
  return json(body, { ...data.headers, ...nextLink(call, next_cursor) });
}

function queueEntryJson({ kv, sinceMs, ttl }: LockPlace) {
  if (!kv) throw new Error('a queue entry is missing its key');
  return {
    token: safeNumber(kv.createRevision),
    // The group truncates long values.
    owner: utf8Text(trimPartialCharacter(kv.value)),
    lease: kv.lease === 0n ? null : String(kv.lease),
    since: sinceMs === 0n ? null : new Date(safeNumber(sinceMs)).toISOString(),
    expires_in: kv.lease === 0n ? null : safeNumber(ttl),
  };
}
