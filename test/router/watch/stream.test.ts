/** /v3/watch: the gateway's responses to valid and invalid watch requests. */

import { create as createMessage } from '@bufbuild/protobuf';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { notifyEveryMs, notifyHeader } from '../../../etcd/worker/watch-interval.ts';
import {
  WatchCancelRequestSchema,
  WatchCreateRequestSchema,
  WatchProgressRequestSchema,
  type WatchRequest,
  WatchRequestSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { defaultTenant } from '../../../src/common/protocol/member.ts';
import { anonymous } from '../../../src/group/credentials.ts';
import { WatchSession } from '../../../src/group/watch/session.ts';
import { EtcdWatchStream } from '../../../src/watch/etcd-stream.ts';
import { bytes, del, set } from '../../kv/support.ts';
import { createRouter } from '../../support/router.ts';
import { Group } from './group.ts';

const app = createRouter();

afterEach(() => vi.useRealTimers());
const key = (text: string) => btoa(text);

class Client {
  private readonly reader: ReadableStreamDefaultReader<Uint8Array>;
  readonly status: number;
  private constructor(response: Response) {
    this.status = response.status;
    this.reader = (response.body as ReadableStream<Uint8Array>).getReader();
  }

  static async open(group: Group, ...requests: (object | string)[]): Promise<Client> {
    const body = requests
      .map((item) => (typeof item === 'string' ? item : JSON.stringify(item)))
      .join('');
    const request = new Request('http://quorate/v3/watch', { method: 'POST', body });
    return new Client(await app.fetch(request, group.env));
  }

  /** Reads `count` chunks of one message each, and replaces each header by its revision (`at`). */
  async read(count: number): Promise<object[]> {
    const messages: object[] = [];
    while (messages.length < count) {
      const { value, done } = await this.reader.read();
      if (done) break;
      const text = new TextDecoder().decode(value);
      expect(text.endsWith('\n')).toBe(true);
      const { result } = JSON.parse(text);
      const { revision, ...rest } = { revision: result.header.revision, ...result };
      rest.header = undefined;
      messages.push(JSON.parse(JSON.stringify({ at: revision, ...rest })));
    }
    return messages;
  }

  close(): Promise<void> {
    return this.reader.cancel();
  }
}

const create = (name: string, more: object = {}) => ({
  create_request: { key: key(name), ...more },
});

describe('an etcd watch stream', () => {
  it('sends nothing for a watch before its creation, because clients would cancel it', async () => {
    const group = new Group();
    for (let n = 0; n < 5; n += 1) await group.apply(set('b'));
    const session = new WatchSession({
      env: group.env,
      tenant: defaultTenant,
      credentials: anonymous,
    });
    const stream = new EtcdWatchStream(session);
    const watch = (name: string, startRevision: bigint) => {
      const value = { key: bytes(name), startRevision, progressNotify: true };
      const requestUnion = {
        case: 'createRequest',
        value: createMessage(WatchCreateRequestSchema, value),
      } as const;
      stream.handleRequest(createMessage(WatchRequestSchema, { requestUnion }));
    };
    const received: string[] = [];
    const receive = async () => {
      const message = await session.next();
      for (const { watchId, created } of message ? stream.responses(message) : [])
        received.push(`${watchId}${created ? ' created' : ''}`);
    };
    watch('a', 0n);
    await receive();
    stream.tick();
    watch('b', 2n);
    for (let n = 0; n < 3; n += 1) await receive();
    session.close();
    expect(received.filter((item) => item.startsWith('1'))[0]).toBe('1 created');
  });

  it('responds in request order, including rejections', async () => {
    const group = new Group();
    const client = await Client.open(
      group,
      create('z', { range_end: key('a') }),
      create('a', { watch_id: '1' }),
      create('a', { watch_id: 1 }),
      create('a'),
      create('a'),
      create('a', { start_revision: -1 }),
      { cancel_request: { watch_id: 99 } },
      { progress_request: {} },
    );
    const refused = { at: '1', watch_id: '-1', created: true, canceled: true };
    expect(await client.read(7)).toEqual([
      { ...refused, cancel_reason: 'mvcc: watcher range is empty' },
      { at: '1', watch_id: '1', created: true },
      { ...refused, cancel_reason: 'mvcc: duplicate watch ID provided on the WatchStream' },
      { at: '1', created: true },
      { at: '1', watch_id: '2', created: true },
      { ...refused, cancel_reason: 'etcdserver: mvcc: required revision has been compacted' },
      { at: '1', watch_id: '-1' },
    ]);
    await client.close();
  });

  it('splits a large revision only if `fragment` is set', { tags: 'long' }, async () => {
    const group = new Group();
    for (const name of 'abc') await group.apply(set(name, name.repeat(900_000)));
    const requests = { range_end: key('z'), prev_kv: true };
    const whole = await Client.open(group, create('a', requests));
    const split = await Client.open(group, create('a', { ...requests, fragment: true }));
    for (const client of [whole, split]) await client.read(1);
    await group.apply(del({ key: bytes('a'), rangeEnd: bytes('z') }));
    const shape = (messages: object[]) =>
      (messages as { fragment?: boolean; events: object[] }[]).map(({ fragment, events }) => [
        fragment ?? false,
        events.length,
      ]);
    expect(shape(await whole.read(1))).toEqual([[false, 3]]);
    expect(shape(await split.read(2))).toEqual([
      [true, 2],
      [false, 1],
    ]);
    await Promise.all([whole.close(), split.close()]);
  });

  it("reports no progress below a watch's start revision", async () => {
    const group = new Group();
    const client = await Client.open(group, create('a', { start_revision: 4 }), {
      progress_request: {},
    });
    await client.read(1);
    await group.apply(set('a'));
    await group.apply(set('a'));
    await group.apply(set('a'));
    expect(await client.read(1)).toMatchObject([
      { at: '4', events: [{ kv: { mod_revision: '4' } }] },
    ]);
    await client.close();
  });

  it('cancels its watches when the client disconnects', async () => {
    const group = new Group();
    const client = await Client.open(group, create('a'));
    await client.read(1);
    await client.close();
    for (let n = 0; n < 4; n += 1) await new Promise((resolve) => setImmediate(resolve));
    expect(group.sizes).toEqual({ sockets: 0, watches: 0 });
  });

  it('rejects more than 10,000 watches with a reason', { tags: 'long' }, async () => {
    const group = new Group();
    const many = Array.from({ length: 10_001 }, () => create('a'));
    const client = await Client.open(group, ...many);
    const messages = await client.read(10_001);
    expect(messages.at(-1)).toMatchObject({
      canceled: true,
      cancel_reason: 'quorate: too many watches on one stream',
    });
    expect(group.sizes.watches).toBe(10_000);
    await client.close();
  });
});

describe('watch progress', () => {
  /** A stream with a watch of `a` and one of `b` from revision 100 on, both with `progress_notify`. */
  async function openWithProgressNotify() {
    const credentials = anonymous;
    const session = new WatchSession({ env: new Group().env, tenant: defaultTenant, credentials });
    const stream = new EtcdWatchStream(session);
    const send = (requestUnion: WatchRequest['requestUnion']) =>
      stream.handleRequest(createMessage(WatchRequestSchema, { requestUnion }));
    for (const [name, startRevision] of [['a', 0n] as const, ['b', 100n] as const]) {
      const value = { key: bytes(name), startRevision, progressNotify: true };
      const request = createMessage(WatchCreateRequestSchema, value);
      send({ case: 'createRequest', value: request });
    }
    const next = async () => {
      const message = await session.next();
      return message ? stream.responses(message).map(({ watchId }) => Number(watchId)) : null;
    };
    for (const id of [0, 1]) expect(await next()).toEqual([id]);
    return { session, stream, ask: send, next };
  }

  it('is sent periodically with progress_notify, even if another watch starts in the future', async () => {
    const { session, stream, next } = await openWithProgressNotify();
    for (let round = 0; round < 2; round += 1) {
      stream.tick();
      expect(await next()).toEqual([0]);
    }
    session.close();
  });

  it('is not reported for the whole stream while a watch starts in the future', async () => {
    const { session, ask: send, next } = await openWithProgressNotify();
    send({ case: 'progressRequest', value: createMessage(WatchProgressRequestSchema) });
    expect(await next()).toEqual([]);
    send({
      case: 'cancelRequest',
      value: createMessage(WatchCancelRequestSchema, { watchId: 1n }),
    });
    expect(await next()).toEqual([1]);
    send({ case: 'progressRequest', value: createMessage(WatchProgressRequestSchema) });
    expect(await next()).toEqual([-1]);
    session.close();
  });
});

describe('garbage after a valid request', () => {
  it.each(['{"create_re', 'nope', '[]', '}', '{"create_request":{"key":5}}'])(
    '%s is ignored, with everything after it',
    async (garbage) => {
      const group = new Group();
      const client = await Client.open(group, create('a'), garbage, create('a'), create('a'));
      expect(await client.read(1)).toEqual([{ at: '1', created: true }]);
      await group.apply(set('a'));
      expect(await client.read(1)).toMatchObject([{ at: '2', events: [{}] }]);
      expect(group.sizes.watches).toBe(1);
      await client.close();
    },
  );
});

describe('many requests at once', () => {
  it('for progress are coalesced into two', async () => {
    const group = new Group();
    const requests = Array.from({ length: 1_000 }, () => ({ progress_request: {} }));
    const client = await Client.open(group, create('a'), ...requests);
    const progress = { at: '1', watch_id: '-1' };
    expect(await client.read(3)).toEqual([{ at: '1', created: true }, progress, progress]);
    await group.apply(set('a'));
    expect(await client.read(1)).toMatchObject([{ at: '2', events: [{}] }]);
    await client.close();
  });

  it('that are invalid are each rejected in request order', { tags: 'long' }, async () => {
    const group = new Group();
    const bad = create('z', { range_end: key('a') });
    const many = Array.from({ length: 1_000 }, () => bad);
    const client = await Client.open(group, ...many, create('a'), ...many, create('a'));
    const messages = await client.read(2_002);
    const created = messages.flatMap((message, at) => ('canceled' in message ? [] : [at]));
    expect(created).toEqual([1_000, 2_001]);
    await client.close();
  });
});

describe('an invalid watch request', () => {
  it.each<[string, string, number]>([
    ['broken JSON', '{bad', 400],
    ['an array', '[]', 400],
    ['a cut message', '{"create_request":{"key":"YQ==', 400],
    ['a key that is a number', '{"create_request":{"key":7}}', 400],
    ['a key that is no base64', '{"create_request":{"key":"*"}}', 400],
    ['a revision that is text', '{"create_request":{"key":"YQ==","start_revision":"x"}}', 400],
    ['a revision out of range', '{"create_request":{"start_revision":"9223372036854775808"}}', 400],
    ['a fraction as an id', '{"create_request":{"watch_id":1.5}}', 400],
    ['an unknown filter', '{"create_request":{"filters":["NOPE"]}}', 400],
    ['filters that are no list', '{"create_request":{"filters":"NOPUT"}}', 400],
    ['a flag that is text', '{"create_request":{"prev_kv":"true"}}', 400],
    ['two requests in one', '{"create_request":{},"cancel_request":{}}', 400],
    ['a body of ten megabytes', `{"create_request":{"key":"${'A'.repeat(10_000_000)}"}}`, 429],
    ['a message of five', `{"create_request":{"key":"${'A'.repeat(5_000_000)}"}}`, 429],
    [
      'a message of five after a good one',
      `{}{"create_request":{"key":"${'A'.repeat(5e6)}"}}`,
      429,
    ],
    ['more requests than a body may have', '{}'.repeat(20_001), 429],
  ])('%s is refused at once', async (_, body, status) => {
    const request = new Request('http://quorate/v3/watch', { method: 'POST', body });
    const response = await app.fetch(request, new Group().env);
    expect(response.status).toBe(status);
    expect(await response.json()).toMatchObject({ message: expect.any(String) });
  });

  it.each(['GET', 'PUT', 'DELETE'])('with the method %s returns 501', async (method) => {
    const request = new Request('http://quorate/v3/watch', { method });
    expect((await app.fetch(request, new Group().env)).status).toBe(501);
  });

  it('returns 504 when its deadline passes', async () => {
    const group = new Group();
    for (const slot of [1, 2, 3, 4, 5]) group.down.add(slot);
    const request = new Request('http://quorate/v3/watch', {
      method: 'POST',
      body: JSON.stringify(create('a')),
      headers: { 'grpc-timeout': '50m' },
    });
    const response = await app.fetch(request, group.env);
    expect(response.status).toBe(504);
  });
});

describe('an idle stream', () => {
  const fake = () => vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });

  it.each([
    ['now', {}, '2'],
    ['the next revision', { start_revision: 3 }, '2'],
    ['one that is far away', { start_revision: 100 }, '99'],
  ])('sends a progress-style heartbeat within 30 s: from %s', async (_, from, at) => {
    fake();
    const group = new Group();
    await group.apply(set('a'));
    const client = await Client.open(group, create('a', from));
    expect(await client.read(1)).toMatchObject([{ created: true }]);
    await vi.advanceTimersByTimeAsync(28_000);
    expect(await client.read(1)).toEqual([{ at }]);
    await client.close();
  });

  it('disables proxy buffering', async () => {
    const body = JSON.stringify(create('a'));
    const request = new Request('http://quorate/v3/watch', { method: 'POST', body });
    const response = await app.fetch(request, new Group().env);
    expect(response.headers.get('x-accel-buffering')).toBe('no');
    await response.body?.cancel();
  });

  it.each([
    ['5s', 5_000],
    [null, 600_000],
    ['nonsense', 600_000],
    ['1ms', 600_000],
  ])("reports progress at the client's interval: %s", (interval, ms) => {
    const headers: Record<string, string> = interval === null ? {} : { [notifyHeader]: interval };
    expect(notifyEveryMs(new Request('http://quorate/v3/watch', { headers }))).toBe(ms);
  });
});

describe('a stream without active watches', () => {
  it.each([
    ['all of its watches were refused', [create('a', { start_revision: -5 })], 1],
    ['all of its watches were canceled', [create('a'), { cancel_request: { watch_id: 0 } }], 2],
  ])('ends after ten seconds: %s', async (_, requests, answers) => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const group = new Group();
    const client = await Client.open(group, ...requests);
    expect((await client.read(answers)).length).toBe(answers);
    await vi.advanceTimersByTimeAsync(10_000);
    for (let tick = 0; tick < 20; tick += 1) await new Promise((resolve) => setImmediate(resolve));
    expect(group.sizes.sockets).toBe(0);
    expect(await client.read(1)).toEqual([]);
  });

  it('does not end while a watch is alive', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const group = new Group();
    const client = await Client.open(group, create('a', { start_revision: -5 }), create('a'));
    expect((await client.read(2)).length).toBe(2);
    await vi.advanceTimersByTimeAsync(60_000);
    await group.apply(set('a'));
    expect((await client.read(1)).length).toBe(1);
    await client.close();
  });

  it('that never creates one returns 503 after ten seconds', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const request = new Request('http://quorate/v3/watch', { method: 'POST', body: '{}' });
    const response = app.fetch(request, new Group().env);
    await vi.advanceTimersByTimeAsync(10_000);
    expect((await response).status).toBe(503);
  });
});
