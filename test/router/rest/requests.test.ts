/** Requests to /v1 and /v3 in the forms that HTTP libraries, shells and editors produce. */

import { beforeEach, describe, expect, test } from 'vitest';
import { rawPath, rawQuery } from '../../../src/router/http/path.ts';
import { createRouter } from '../../support/router.ts';
import { type FakeMembers, fakeMembers, isolateWithLeader } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const app = createRouter();
let fake: FakeMembers;

beforeEach(() => {
  isolateWithLeader(1);
  fake = fakeMembers(new RealLeader().script);
});

type Headers = Record<string, string>;
const call = (method: string, path: string, headers: Headers = {}, body?: BodyInit) =>
  app.request(path, { method, headers, ...(body === undefined ? {} : { body }) }, fake.env);
const put = (path: string, headers: Headers = {}) => call('PUT', path, headers, 'x');
const typeOf = async (path: string, headers: Headers) =>
  (await call('GET', path, headers)).headers.get('content-type');

describe('Accept is negotiated by weight', () => {
  const [bytes, json] = ['application/octet-stream', 'application/json'];

  test.each([
    ['*/*', bytes],
    ['text/html, */*;q=0.1', bytes],
    ['application/*', bytes],
    [json, json],
    ['Application/JSON; charset=utf-8', json],
    // The default of axios.
    ['application/json, text/plain, */*', json],
    ['application/json;q=0.5', json],
    ['application/octet-stream;q=0.5, application/json;q=0.5', json],
    ['application/json;q=0, */*', bytes],
    ['application/octet-stream, application/json;q=0.5', bytes],
    ['application/json;q=0.5, */*;q=0.8', bytes],
    ['application/json;q=0.5, application/*', bytes],
    ['application/jsonp, */*;q=0.1', bytes],
    ['application/json;q=0', bytes],
  ])('for a key: %s', async (accept, type) => {
    await put('/v1/kv/a');
    expect(await typeOf('/v1/kv/a', { accept })).toBe(type);
  });

  test('as= overrides Accept', async () => {
    await put('/v1/kv/a');
    expect(await typeOf('/v1/kv/a?as=bytes', { accept: json })).toBe(bytes);
    expect(await typeOf('/v1/kv?key64=YQ&as=bytes', { accept: json })).toBe(bytes);
    expect(await typeOf('/v1/kv/a?as=json', { accept: bytes })).toBe(json);
    expect((await call('GET', '/v1/kv/a?as=text')).status).toBe(400);
  });

  test.each([
    ['application/x-ndjson', 'application/x-ndjson'],
    ['application/json, application/x-ndjson;q=0.5', json],
    ['application/x-ndjson;q=0, */*', json],
  ])('for a list: %s', async (accept, type) => {
    expect(await typeOf('/v1/kv?prefix=', { accept })).toBe(type);
  });
});

describe('a foreign entity tag never matches', () => {
  const foreign = ['""', '"abc"', '"2-gzip"', '"0"', '"99999999999999999"', 'W/"x,y"', '"a", "b"'];

  test.each(foreign)('%s', async (tag) => {
    await put('/v1/kv/a');
    expect((await call('GET', '/v1/kv/a', { 'if-none-match': tag })).status).toBe(200);
    expect((await call('GET', '/v1/kv/a', { 'if-match': tag })).status).toBe(412);
    for (const [method, body] of [
      ['PUT', 'y'],
      ['DELETE', undefined],
    ] as const) {
      const refused = await call(method, '/v1/kv/a', { 'if-match': tag }, body);
      expect([refused.status, refused.headers.get('etag')]).toEqual([412, '"2"']);
    }
    expect(await (await call('GET', '/v1/kv/a')).text()).toBe('x');
    expect((await put('/v1/kv/a', { 'if-none-match': tag })).status).toBe(200);
  });

  test('but another tag in the same list can', async () => {
    await put('/v1/kv/a');
    const both = '"abc", "2"';
    expect((await call('GET', '/v1/kv/a', { 'if-none-match': both })).status).toBe(304);
    expect((await put('/v1/kv/a', { 'if-match': both })).status).toBe(200);
  });

  test("a lock's token", async () => {
    await call('POST', '/v1/locks/l');
    const foreignTag = { 'if-match': '"abc"' };
    expect((await call('POST', '/v1/locks/l/renew', foreignTag)).status).toBe(412);
    expect((await call('DELETE', '/v1/locks/l', foreignTag)).status).toBe(412);
    expect((await call('DELETE', '/v1/locks/l', { 'if-match': '"abc", "2"' })).status).toBe(200);
  });

  test('a star in quotes is refused, so that a create never becomes an overwrite', async () => {
    await put('/v1/kv/a');
    expect((await put('/v1/kv/a', { 'if-none-match': '"*"' })).status).toBe(400);
  });
});

test('non-ASCII characters in a URL are encoded as UTF-8', () => {
  // workerd passes them on decoded, while other runtimes percent-encode them.
  const url = 'http://x/v1/kv/größe?prefix=😀/ü#ä';
  expect(rawPath(url)).toBe('/v1/kv/gr%C3%B6%C3%9Fe');
  expect(rawQuery(url)).toBe('prefix=%F0%9F%98%80/%C3%BC');
});

describe('a compressed body is rejected, because its encoding would not be stored', () => {
  test.each(['gzip', 'GZIP', 'br', 'identity, gzip', 'aws-chunked'])('%s', async (encoding) => {
    const headers = { 'content-encoding': encoding };
    for (const [method, path] of [
      ['PUT', '/v1/kv/a'],
      ['PUT', '/v1/kv?key64=YQ'],
      ['POST', '/v1/txn'],
      ['POST', '/v1/restore'],
    ] as const) {
      const response = await call(method, path, headers, '{}');
      expect([response.status, response.headers.get('accept-encoding')]).toEqual([415, 'identity']);
      expect(await response.json()).toMatchObject({ code: 'unsupported-encoding' });
    }
    expect(fake.sent).toEqual([]);
  });

  test.each(['identity', 'Identity', ''])('except for the encoding %j', async (encoding) => {
    expect((await put('/v1/kv/a', { 'content-encoding': encoding })).status).toBe(201);
  });
});

describe('JSON is accepted in the encodings that Windows uses', () => {
  const littleEndian = (text: string) => Buffer.from(text, 'utf16le');
  const bigEndian = (text: string) => littleEndian(text).swap16();

  test.each<[string, (text: string) => Buffer]>([
    ['UTF-8', (text) => Buffer.from(text)],
    ['UTF-8 with a byte-order mark', (text) => Buffer.from(`\ufeff${text}`)],
    ['UTF-16, little-endian, with a mark', (text) => littleEndian(`\ufeff${text}`)],
    ['UTF-16, big-endian, with a mark', (text) => bigEndian(`\ufeff${text}`)],
  ])('%s', async (_, encode) => {
    // biome-ignore lint/suspicious/noThenProperty: a member of the body; nobody awaits it.
    const txn = { then: [{ type: 'put', key: 'größe', value: '😀' }] };
    const wrote = await call('POST', '/v1/txn', {}, encode(JSON.stringify(txn)));
    expect(wrote.status).toBe(200);
    expect(await (await call('GET', '/v1/kv/größe')).text()).toBe('😀');
    const key = Buffer.from('größe').toString('base64');
    const read = await call('POST', '/v3/kv/range', {}, encode(JSON.stringify({ key })));
    expect(await read.json()).toMatchObject({ count: '1' });
  });

  test.each(['/v1/txn', '/v3/kv/txn'])('%s refuses UTF-16 without a mark', async (path) => {
    for (const encode of [littleEndian, bigEndian]) {
      const response = await call('POST', path, {}, encode('{}'));
      expect(response.status).toBe(400);
      expect(await response.text()).toContain('byte order mark');
    }
  });
});
