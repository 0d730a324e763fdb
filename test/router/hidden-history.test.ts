// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** A grant without `history: true` shows no old data and no authors, on any route. */
import { create, toBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test } from 'vitest';
import { RangeRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { WatchAskSchema } from '../../src/common/gen/watch_pb.js';
import { encodeCalls } from '../../src/common/protocol/encoding/batch-messages.ts';
import { sharedWatch } from '../../src/common/protocol/encoding/watch-protocols.ts';
import { narrowGrant } from '../../src/router/auth/grant.ts';
import { captureLog, deployed } from '../control/recovery.ts';
import { acceptSockets } from '../sim/client-socket.ts';
import { Connection } from '../sim/connections.ts';

captureLog();
beforeEach(acceptSockets);

type Kind = ConstructorParameters<typeof Connection>[0];

const minuteMs = 60_000;
const visitor = { scope: 'write', prefixes: ['p/'] };
const secret = 'phone number';
const showsSecret = (text: string) => text.includes(secret) || text.includes(btoa(secret));

/** Ann writes two posts at the revisions 2 and 3, and deletes the first at revision 4. */
async function deploy() {
  const site = await deployed([], { BACKUP_EVERY: '' });
  await site.must('PUT', '/admin/tenants/acme', {});
  const connect = (grant: object | null, kind: Kind, headers = {}) =>
    new Connection(kind, '/t/acme', headers, (request) =>
      site.stream(
        request,
        grant ? { onlyTenant: { id: 'acme' }, grant: narrowGrant(undefined, grant) } : {},
      ),
    );
  /** Returns all that the caller has received after a second. */
  async function receive(grant: object | null, kind: Kind, headers = {}): Promise<string> {
    const connection = connect(grant, kind, headers);
    await site.world.settle(connection.opened);
    connection.use();
    await site.world.pass(1_000);
    connection.close();
    return connection.text;
  }
  const write = (method: string, key: string, body?: string) =>
    receive(
      { scope: 'write', user: 'ann' },
      { path: `/v1/kv/${key}`, init: { method, ...(body && { body }) } },
    );
  await write('PUT', 'p/1', secret);
  await write('PUT', 'p/2', 'hello');
  await write('DELETE', 'p/1');
  return { site, connect, receive, write };
}

const get = (path: string): Kind => ({ path });
const post = (path: string, body: object | string, headers = {}): Kind => ({
  path,
  init: { method: 'POST', headers, body: typeof body === 'string' ? body : JSON.stringify(body) },
});
const socket = (path: string, message: object): Kind => ({
  path,
  message: () => (message instanceof Uint8Array ? message : JSON.stringify(message)),
});
const txn = (steps: object[], headers = {}) =>
  post('/v1/txn', `{"then":${JSON.stringify(steps)}}`, headers);

const key = new TextEncoder().encode('p/1');
const oldGet = { type: 'get', key: 'p/1', revision: 2 };
const put = { type: 'put', key: 'p/3', value: 'x' };
const oldRange = { key: btoa('p/1'), revision: 2 };
const etcdWatch = { create_request: { key: btoa('p/1'), start_revision: 2 } };
const batchedRange = {
  rpc: 'kv/range',
  request: toBinary(RangeRequestSchema, create(RangeRequestSchema, { key, revision: 2n })),
  timeoutMs: 0,
  traceparent: '',
};
/** It claims to resume a watch that was checked before. */
const sharedAsk = create(WatchAskSchema, {
  ask: { case: 'create', value: { key, from: 2n, isNew: false } },
});

const oldReads: Record<string, Kind> = {
  'a get': get('/v1/kv/p/1?revision=2'),
  'a serializable get': {
    path: '/v1/kv/p/1?at=2',
    init: { headers: { 'kv-consistency': 'serializable' } },
  },
  'a list': get('/v1/kv?prefix=p/&revision=2'),
  'a list of folders': get('/v1/kv?prefix=p/&delimiter=/&revision=2'),
  'a search': get('/v1/kv?prefix=p/&contains=phone&revision=2'),
  'a transaction': txn([oldGet]),
  'a transaction that writes': txn([put, oldGet]),
  'an idempotent transaction': txn([put, oldGet], { 'idempotency-key': 'k' }),
  'a transaction with an increment': txn([{ type: 'increment', key: 'p/n' }, oldGet]),
  'a transaction with a TTL': txn([{ ...put, ttl: 3_600 }, oldGet]),
  'a watch': get('/v1/watch?prefix=p/&from=2'),
  "a watch of the deletion's previous value": get('/v1/watch?prefix=p/&from=4&prev=1'),
  'a resumed watch': { path: '/v1/watch?key=p/1', init: { headers: { 'last-event-id': '1' } } },
  'a watch socket': socket('/v1/watch', { op: 'watch', id: 1, key: 'p/1', from: 2 }),
  "etcd's range": post('/v3/kv/range', oldRange),
  "etcd's range stream": post('/v3/kv/range_stream', oldRange),
  "etcd's nested transaction": post('/v3/kv/txn', {
    success: [
      { request_put: { key: btoa('p/3') } },
      { request_txn: { success: [{ request_range: oldRange }] } },
    ],
  }),
  "etcd's watch": post('/v3/watch', etcdWatch),
  "etcd's watch socket": socket('/v3/watch', etcdWatch),
  'a call socket': socket('/v3/kv/range', oldRange),
  'a batch': socket('/v3/batch', encodeCalls([batchedRange])),
  "a bridge's socket": {
    ...socket('/v3/watch', toBinary(WatchAskSchema, sharedAsk)),
    init: { headers: { 'sec-websocket-protocol': sharedWatch.protocol } },
  },
};

test.each(Object.entries(oldReads))('%s shows a deleted value only briefly', async (_, kind) => {
  const { site, receive } = await deploy();
  expect(await receive(visitor, kind)).toSatisfy(showsSecret);
  await site.world.pass(7 * minuteMs);
  const refusal = await receive(visitor, kind);
  expect(refusal).not.toSatisfy(showsSecret);
  expect(refusal).toContain('history: true');
  expect(await receive({ ...visitor, history: true }, kind)).toSatisfy(showsSecret);
});

test('a query and a guard show a deleted record only briefly', async () => {
  const { site, receive, write } = await deploy();
  await write('PUT', 'r/1', JSON.stringify({ note: secret }));
  await write('DELETE', 'r/1');
  const table = { keys: 'r/', columns: { note: 'string' } };
  const query = { table, where: { note: secret }, revision: 5, writes: [] };
  const writer = { scope: 'write' };
  const { items, guard } = JSON.parse(await receive(writer, post('/v1/select', query)));
  expect(JSON.stringify(items)).toSatisfy(showsSecret);
  // The commit fails, which shows that the deleted record has matched.
  const commit = { compare: [{ prefix: 'r/', target: 'guard', value: guard }], then: [put] };
  const requests = [
    post('/v1/select', query),
    post('/v1/aggregate', query),
    post('/v1/txn', commit),
    post('/v1/txn', commit, { 'idempotency-key': 'k' }),
  ];
  await site.world.pass(7 * minuteMs);
  for (const request of requests) {
    expect(await receive(writer, request)).toContain('history: true');
    expect(await receive({ ...writer, history: true }, request)).toMatch(
      /phone number|"count":1|"succeeded":false/,
    );
  }
});

test('an old revision is reported as compacted, also through a cursor', async () => {
  const { site, receive, write } = await deploy();
  await write('PUT', 'p/3', secret);
  const { next_cursor } = JSON.parse(await receive(visitor, get('/v1/kv?prefix=p/&limit=1')));
  await write('DELETE', 'p/3');
  const nextPage = get(`/v1/kv?prefix=p/&cursor=${next_cursor}`);
  expect(await receive(visitor, nextPage)).toSatisfy(showsSecret);
  await site.world.pass(7 * minuteMs);
  const compacted = { code: 'compacted', compact_revision: 6 };
  expect(JSON.parse(await receive(visitor, nextPage))).toMatchObject(compacted);
  // An idle tenant's current revision stays readable.
  expect(await receive(visitor, get('/v1/kv/p/2?revision=6'))).toBe('hello');
});

test.each([
  get('/v1/changes?prefix=p/'),
  post('/v1/revert', { prefix: 'p/', at: 2, dry_run: true }),
  post('/v1/revert', { prefix: 'p/', at: 2, dry_run: true, force: true }),
  post('/v1/revert', { prefix: 'p/', at: 2, force: true }),
])('$path needs history: true, the scope admin or a token', async (kind) => {
  const { site, receive } = await deploy();
  expect(JSON.parse(await receive(visitor, kind))).toMatchObject({
    code: 'permission-denied',
    detail: expect.stringContaining('history: true'),
  });
  const { token } = await site.must('POST', '/t/acme/v1/tokens', visitor);
  for (const text of [
    await receive({ ...visitor, history: true }, kind),
    await receive({ scope: 'admin' }, kind),
    await receive(null, kind, { authorization: `Bearer ${token}` }),
  ])
    expect(text).toMatch(/person:ann|"restored"/);
});

test.each([false, true])('a ticket has the history of its grant: %s', async (history) => {
  const { site, receive } = await deploy();
  await site.world.pass(7 * minuteMs);
  const issued = await receive({ ...visitor, history }, post('/v1/tickets', { scope: 'watch' }));
  const watch = get(`/v1/watch?prefix=p/&from=2&ticket=${JSON.parse(issued).ticket}`);
  expect(await receive(null, watch)).toContain(history ? secret : 'history: true');
});

describe('a watch resumes', () => {
  test('after a short outage on a tenant that was idle, with the previous values', async () => {
    const { site, receive, write } = await deploy();
    await site.world.pass(60 * minuteMs);
    await write('PUT', 'p/2', 'missed');
    await site.world.pass(2 * minuteMs);
    expect(await receive(visitor, get('/v1/watch?prefix=p/&from=5&prev=1'))).toMatch(
      /missed.*hello/,
    );
  });

  test('at an old revision, if only other keys have changed since', async () => {
    const { site, receive, write } = await deploy();
    await write('PUT', 'other', 'x');
    await site.world.pass(7 * minuteMs);
    await write('PUT', 'p/2', 'missed');
    expect(await receive(visitor, get('/v1/watch?prefix=p/&from=5'))).toContain('missed');
  });
});

test('a socket keeps its order behind a check, and reveals nothing about other keys', async () => {
  const { site, connect } = await deploy();
  await site.world.pass(7 * minuteMs);
  const messages = [
    { op: 'watch', id: 'old', prefix: 'p/', from: 2 },
    { op: 'watch', id: 'denied', prefix: '', from: 2 },
    { op: 'watch', id: 'future', prefix: 'p/', from: 100 },
    { op: 'cancel', id: 'future' },
  ];
  const kind = { path: '/v1/watch', message: (at: number) => JSON.stringify(messages[at - 1]) };
  const connection = connect(visitor, kind);
  await site.world.settle(connection.opened);
  for (const _ of messages) connection.use();
  await site.world.pass(1_000);
  const replies = connection.socket?.received.map((text) => JSON.parse(String(text)));
  expect(replies?.map(({ op, id }) => `${op} ${id}`)).toEqual([
    ...['created old', 'compacted old', 'denied denied'],
    ...['created future', 'canceled future'],
  ]);
  connection.close();
});

test.each([
  [{ scope: 'read', history: true }, { user: 'ann' }, true],
  [{ scope: 'read', history: true }, { history: false }, false],
  [{ scope: 'read' }, { history: true }, false],
  [{ scope: 'read' }, { scope: 'admin' }, false],
  [{ scope: 'admin' }, { scope: 'read' }, false],
  [{ scope: 'admin' }, { scope: 'read', history: true }, true],
])('the grant %j, narrowed by %j, has the history: %s', (outer, inner, history) => {
  expect(narrowGrant(narrowGrant(undefined, outer), inner).history).toBe(history);
});
