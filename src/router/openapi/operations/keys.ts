// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Keys, transactions and watches. */
import { created_at, eventOf, type Operations } from './common.ts';

const written = {
  key: 'greeting',
  value: 'hello',
  encoding: 'utf8',
  mod_revision: 2,
  create_revision: 2,
  version: 1,
  lease: null,
};
const put = { type: 'put', ...written };

export const keyOperations: Operations = {
  'PUT /v1/kv/{+key}': {
    text: 'Write a key. The request body is the value. It can be any bytes, and its content type is ignored.',
    problems: ['space-quota', 'bad-key-encoding', 'lease-not-found', 'value-too-large'],
    client: `await db.put('greeting', 'hello');`,
    path: '/v1/kv/greeting',
    body: 'hello',
    status: 201,
    response: { revision: 2, created: true },
  },
  'GET /v1/kv/{+key}': {
    text: 'Read a key. Returns the raw value by default, and an item with `as=json` or `Accept: application/json`. A generated client has to pass the parameter `as`.',
    formatChoice: 'as',
    problems: ['key-not-found', 'bad-key-encoding'],
    client: `const item = await db.get('greeting');
console.log(item?.text());`,
    path: '/v1/kv/greeting',
    response: 'hello',
  },
  'GET /v1/kv': {
    text: 'List keys. With `key64`, returns the value of that single key instead, or its item with `as=json`.',
    problems: ['key-not-found', 'range-required', 'reply-too-large'],
    client: `const { items } = await db.list({ prefix: 'greet' });
for (const { key, revision } of items) console.log(key, revision);`,
    path: '/v1/kv?prefix=greet',
    response: {
      items: [{ ...written, size: 5 }],
      next_cursor: null,
      more: false,
      count: 1,
      revision: 2,
    },
  },
  'GET /v1/changes': {
    text: 'List past changes. Each change has a revision, a timestamp and an author.',
    problems: ['future-revision', 'time-unknown'],
    client: `for await (const change of db.changes({ prefix: 'greet', from: '2h' }))
  console.log(change.time, change.who, change.events);`,
    path: '/v1/changes?prefix=greet&from=2h',
    response: {
      changes: [{ revision: 2, time: created_at, who: 'user:ann', events: [put] }],
      next_cursor: null,
      compact_revision: null,
      revision: 2,
    },
  },
  'GET /v1/watch': {
    text: 'Watch keys. Streams each change exactly once and in order, as JSON lines by default, as server-sent events with `Accept: text/event-stream`, or over a WebSocket. A generated client has to pass that header.',
    formatChoice: 'accept',
    problems: ['range-required', 'compacted', 'history-replaced'],
    client: `for await (const change of db.watch({ prefix: 'greet', from: 2 }))
  console.log(change.revision, change.events);`,
    path: '/v1/watch?prefix=greet&from=2',
    headers: { accept: 'text/event-stream' },
    response: eventOf('change', { revision: 2, events: [put] }),
  },
  'POST /v1/batch': {
    text: 'Send several small requests in one. Each has the result that it would have alone, and the results arrive as JSON lines in any order. An empty batch returns the limit on the number of calls.',
    body: { calls: [] },
    response: { calls_max: 128 },
  },
  'POST /v1/txn': {
    text: 'Run a transaction. Evaluates the conditions, then runs the reads and writes atomically.',
    problems: [
      'bad-key-encoding',
      'range-required',
      'future-revision',
      'compacted',
      'key-not-found',
      'lease-not-found',
      'value-too-large',
      'reply-too-large',
      'space-quota',
      'not-an-integer',
      'counter-overflow',
      'tenant-replaced',
    ] as const,
    client: `await db.txn({
  compare: [{ key: 'greeting', target: 'value', value: 'hello' }],
  then: [{ type: 'put', key: 'greeting', value: 'hi' }],
});`,
    body: {
      compare: [{ key: 'greeting', target: 'value', value: 'hello' }],
      then: [{ type: 'put', key: 'greeting', value: 'hi' }],
      else: [{ type: 'get', key: 'greeting' }],
    },
    response: {
      succeeded: true,
      revision: 3,
      results: [{ type: 'put', revision: 3 }],
      tenant_id: 'default',
    },
  },
  'DELETE /v1/kv/{+key}': {
    text: 'Delete a key',
    problems: ['bad-key-encoding'],
    client: `await db.delete('greeting');`,
    path: '/v1/kv/greeting',
    response: { deleted: 1, revision: 4 },
  },
  'POST /v1/revert': {
    text: 'Revert keys to an earlier state. All keys change in a single revision, which you can also revert.',
    problems: [
      'bad-key-encoding',
      'range-required',
      'future-revision',
      'compacted',
      'time-unknown',
      'move-unfinished',
      'precondition-failed',
      'space-quota',
    ] as const,
    client: `await db.revert({ prefix: 'greet', at: 2 });`,
    body: { at: 3, prefix: 'greet', dry_run: true },
    response: {
      restored: 1,
      deleted: 0,
      leased: 0,
      reverted_to: 3,
      revision: 4,
      dry_run: true,
      keys: [{ type: 'put', key: 'greeting' }],
    },
  },
  'PUT /v1/kv': {
    text: 'Write a binary key. Use `key64` for a key that cannot appear in a URL path. The request body is the value. It can be any bytes, and its content type is ignored.',
    problems: ['space-quota', 'range-required', 'lease-not-found', 'value-too-large'],
    path: '/v1/kv?key64=Li4',
    body: 'the value of the key ..',
    status: 201,
    response: { revision: 5, created: true },
  },
  'DELETE /v1/kv': {
    text: 'Delete a range of keys. With `key64`, deletes only that key.',
    problems: ['range-required', 'reply-too-large'],
    client: `await db.delete({ prefix: 'old/' });`,
    path: '/v1/kv?prefix=old/&dry_run=true',
    response: { deleted: 0, revision: 5, dry_run: true },
  },
};
