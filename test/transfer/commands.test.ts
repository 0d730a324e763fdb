/** `quorate import` and `quorate export`, against the router and a real group. */

import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Connection } from '../../cli/commands/connection.ts';
import { type ExportFlags, exportKeys } from '../../cli/commands/transfer/export.ts';
import { type ImportFlags, importKeys } from '../../cli/commands/transfer/import.ts';
import { type Client, connect } from '../../client/index.ts';
import { callsTo } from '../../client/options.ts';
import { fixedLeaseId } from '../../src/common/keys/fixed-leases.ts';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const directory = mkdtempSync(join(tmpdir(), 'quorate-transfer-'));
const path = join(directory, 'keys.json');
afterAll(() => rmSync(directory, { recursive: true }));
afterEach(() => void vi.restoreAllMocks());

type Send = () => Promise<Response>;
let db: Client;
let calls: Connection['calls'];
let output: string[];
let env: object;
/** Replaces the first request whose URL or body contains `text`. */
let interception: { text: string; run: (send: Send) => Promise<Response> } | null;

beforeEach(() => {
  const { fake } = new ManualFleet({ MEMBERS: '1' }, { isRealTime: true });
  env = fake.env;
  const fetch = (url: string, init: RequestInit = {}) => {
    const send = async () => app.request(url, init, env);
    if (!interception || !`${url}${init.body}`.includes(interception.text)) return send();
    const { run } = interception;
    interception = null;
    return run(send);
  };
  calls = callsTo({ fetch }, { token: 'secret' });
  [db, output, interception] = [connect({ fetch }, { token: 'secret' }), [], null];
  for (const method of ['log', 'error'] as const)
    vi.spyOn(console, method).mockImplementation((line) => void output.push(line));
  vi.spyOn(process.stderr, 'write').mockReturnValue(true);
});

const connection = () => ({ db, calls, login: { server: '' }, isJson: false }) as Connection;

async function load(content: unknown, flags: ImportFlags = {}) {
  writeFileSync(path, JSON.stringify(content));
  output = [];
  return [await importKeys(connection(), path, flags), ...output];
}

async function save(flags: ExportFlags = {}) {
  await exportKeys(connection(), path, flags);
  return JSON.parse(readFileSync(path, 'utf8'));
}

const numbered = (length: number, more = {}) =>
  Array.from({ length }, (_, index) => ({ key: `k${1_000 + index}`, value: `${index}`, ...more }));
const yearMs = 365 * 86_400_000;
const inAnHour = () => Math.round(Date.now() / 1_000) + 3_600;

it('keeps bytes, expiry and metadata, and skips expired keys', async () => {
  const expiration = inAnHour();
  const items = [
    { key: 'a', value: 'AAEC/w==', base64: true, metadata: { type: 'png' } },
    { key: 'a\0b', value: '\ufeffx\r\n' },
    { key: 'b', value: '', expiration, metadata: [] },
  ];
  expect(await load([...items, { key: 'c', value: '', expiration: 1e9 }])).toEqual([
    0,
    '3 created, 1 expired',
  ]);
  expect((await db.get('a'))?.bytes).toEqual(Uint8Array.of(0, 1, 2, 255));
  const prefix = Uint8Array.of(0x7a);
  await load(await save(), { prefix });
  expect(await save({ prefix, format: 'workers-kv' })).toEqual([
    ...items.slice(0, 2),
    { ...items[2], expiration: expect.closeTo(expiration, -2) },
  ]);
});

it('keeps binary keys, and values close to the request limit', { tags: ['long'] }, async () => {
  const length = 1_572_864 - 163;
  const items = [
    { key: 'a', value: '"'.repeat(length) },
    { key: 'b', value: '\0'.repeat(length) },
    { key: '/w==', key_encoding: 'base64', value: '/g==', encoding: 'base64' },
  ];
  await load({ items });
  expect(JSON.stringify((await save()).items) === JSON.stringify(items)).toBe(true);
});

it('writes nothing for an invalid file, a dry run or a conflict', async () => {
  const { revision } = await db.put('b', 'old');
  await expect(load([...numbered(70), { key: 'z' }])).rejects.toThrow('"value" is missing');
  const file = { a: 1, b: 2 };
  expect(await load(file, { dryRun: true, overwrite: true })).toEqual([
    0,
    'create\ta',
    'overwrite\tb',
    'dry run: 1 created, 1 overwritten',
  ]);
  expect(await load(file)).toEqual([1, 'conflict\tb', expect.stringContaining('--overwrite')]);
  expect((await db.list({ prefix: '' })).revision).toBe(revision);
  expect(await load(file, { skipExisting: true })).toEqual([0, '1 created, 1 skipped']);
  expect(await save({ format: 'json' })).toEqual({ a: '1', b: 'old' });
});

it('keeps each transaction within the limit of operations', { tags: ['long'] }, async () => {
  const items = numbered(300).map((item, index) =>
    index > 150 && index % 3 === 0 ? { ...item, metadata: { index } } : item,
  );
  expect(await load(items)).toEqual([0, '300 created']);
  expect(await save({ format: 'workers-kv' })).toEqual(items);
  const changed = numbered(300, { value: 'new' });
  expect(await load(changed, { overwrite: true })).toEqual([0, '0 created, 300 overwritten']);
  expect(await save({ format: 'workers-kv' })).toEqual(changed);
});

it.each([{ metadata: {} }, { expiration_ttl: 600 }])('treats %j as a difference', async (more) => {
  await load(numbered(1, more));
  expect((await load(numbered(1)))[0]).toBe(1);
  await load(numbered(1), { overwrite: true });
  expect((await db.list({ prefix: '' })).items).toMatchObject([{ lease: null }]);
  expect((await load(numbered(1, more)))[0]).toBe(1);
});

it('splits a transaction that exceeds a lowered size limit', async () => {
  env = { ...env, MAX_REQUEST_BYTES: '32768' };
  expect(await load(numbered(128, { value: 'x'.repeat(300) }))).toEqual([0, '128 created']);
  expect(await save({ format: 'workers-kv' })).toHaveLength(128);
  const large = load({ a: '', b: 'x'.repeat(40_000) });
  await expect(large).rejects.toMatchObject({ code: 'value-too-large' });
});

it('does not overwrite a key that is created during the import', async () => {
  interception = { text: '"put"', run: (send) => db.put('b', 'theirs').then(send) };
  await expect(load({ a: 1, b: 2 })).rejects.toThrow('another client has written "b"');
  interception = { text: '"put"', run: (send) => db.put('c', 'theirs').then(send) };
  expect(await load({ a: 1, c: 3 }, { skipExisting: true })).toEqual([0, '1 created, 1 skipped']);
  expect(await save({ format: 'json' })).toEqual({ a: '1', b: 'theirs', c: 'theirs' });
});

it('writes each key once, despite an interruption and a lost response', {
  tags: 'long',
}, async () => {
  const items = numbered(130, { expiration_ttl: 600, metadata: { a: 1 } });
  interception = { text: '"put"', run: async () => new Response('', { status: 403 }) };
  await expect(load(items)).rejects.toThrow('403');
  expect(output).toEqual([expect.stringContaining('66 of 130')]);
  interception = {
    text: '"put"',
    run: (send) => send().then(() => Promise.reject(new TypeError('lost'))),
  };
  expect(await load(items)).toEqual([0, '64 created, 66 unchanged']);
  expect((await db.list({ prefix: '' })).items.map(({ version }) => version)).toEqual(
    Array(260).fill(1),
  );
});

it('corrects a deadline that a slow write has postponed, unless the key has changed', {
  tags: 'long',
}, async () => {
  const run = async (send: Send) => {
    await new Promise((resolve) => setTimeout(resolve, 600));
    return send().finally(() => db.put('k1001', 'theirs', { ttl: '2h' }));
  };
  interception = { text: '"mod_revision"', run };
  const items = numbered(2, { expiration: inAnHour(), metadata: { a: 1 } });
  await load(items);
  expect(await save({ format: 'workers-kv' })).toMatchObject([items[0], { value: 'theirs' }]);
});

it.each([-7_200_000, 7_200_000])(
  'keeps deadlines on a machine that is off by %i ms',
  async (ms) => {
    const expiration = inAnHour();
    const file = [
      { key: 'live', value: '', expiration },
      { key: 'old', value: '', expiration: expiration - 7_200 },
    ];
    // The service shares this process, so the clock is right while it serves a request.
    const { now } = Date;
    let serving = 0;
    const run = (send: Send) => {
      interception = { text: '', run };
      serving += 1;
      return send().finally(() => {
        serving -= 1;
      });
    };
    await db.put('warm', '');
    interception = { text: '', run };
    vi.spyOn(Date, 'now').mockImplementation(() => now() + (serving > 0 ? 0 : ms));
    expect(await load(file)).toEqual([0, '1 created, 1 expired']);
    expect(await load(file)).toEqual([0, '0 created, 1 unchanged, 1 expired']);
    expect(Math.abs(Number((await db.get('live'))?.expiresAt) - 1_000 * expiration)).toBeLessThan(
      5_000,
    );
  },
);

it('exports one revision, although keys and their TTLs change between pages', {
  tags: 'long',
}, async () => {
  // The first key puts a page boundary between another key and its metadata.
  const items = [{ key: 'a', value: '' }, ...numbered(501, { metadata: { a: 1 } })];
  await load(items);
  const { expiresAt, revision } = await db.put('z', 'old', { ttl: '1h' });
  const change = () => Promise.all([db.delete({ prefix: 'k' }), db.put('z', 'new', { ttl: '2h' })]);
  interception = { text: 'cursor=', run: (send) => change().then(send) };
  const expected = [...items, { key: 'z', value: 'old', expires_at: expiresAt?.toISOString() }];
  expect((await save()).items).toEqual(expected);
  expect((await save({ at: `${revision}` })).items).toEqual(expected);
  expect((await save()).items).toHaveLength(2);
});

it('exports a lease as a deadline, and keeps the old file if the format cannot', async () => {
  const lease = await db.leases.grant('1h');
  const { revision } = await db.put('a', '1', { lease });
  const saved = await save({ format: 'workers-kv' });
  expect(saved[0].expiration).toBeCloseTo(inAnHour(), -2);
  expect(output[0]).toContain('cannot hold leases');
  await expect(save({ format: 'json' })).rejects.toThrow(/"a".*--values-only/);
  expect(JSON.parse(readFileSync(path, 'utf8'))).toEqual(saved);
  expect(readdirSync(directory)).toEqual(['keys.json']);
  expect(await save({ format: 'json', valuesOnly: true })).toEqual({ a: '1' });
  await lease.end();
  await save({ at: `${revision}` });
  expect(output.at(-2)).toContain('an import will skip them');
});

it.each([-300, 300, 2_000])(
  'does not mistake the ID of an ended lease for a deadline in %d years',
  async (years) => {
    const ID = fixedLeaseId(Date.now() + years * yearMs, Buffer.from('a'), 0);
    const headers = { authorization: 'Bearer secret' };
    const etcd = (route: string, body: object) =>
      app.request(
        `/v3/lease/${route}`,
        { method: 'POST', headers, body: JSON.stringify(body) },
        env,
      );
    await etcd('grant', { ID, TTL: 60 });
    const { revision } = await db.put('a', '1', { lease: ID });
    await etcd('revoke', { ID });
    await db.put('a', '2', { ttl: '1h' });
    const saved = await save({ at: `${revision}` });
    expect(output[0]).toContain('an import will skip them');
    expect(Math.abs(Date.parse(saved.items[0].expires_at) - Date.now())).toBeLessThan(60_000);
  },
);

it('exports a distant deadline that a new TTL has replaced', async () => {
  const { revision, expiresAt } = await db.put('a', '1', { ttl: '10000d' });
  await db.put('a', '2', { ttl: '10000d' });
  expect((await save({ at: `${revision}` })).items).toEqual([
    { key: 'a', value: '1', expires_at: expiresAt?.toISOString() },
  ]);
  expect(output).toEqual([`exported 1 key at revision ${revision}`]);
});

it('names all large values in a dry run, and skips them on request', {
  tags: ['long'],
}, async () => {
  const items = [...numbered(11, { value: 'x'.repeat(1_572_864) }), { key: 'z', value: '1' }];
  await expect(load(items)).rejects.toThrow(/"k1000" is too large.*R2.*--skip-large/);
  await expect(load(items, { dryRun: true })).rejects.toThrow('--skip-large');
  expect(output.filter((line) => line.includes('too large'))).toHaveLength(11);
  expect((await load(items, { skipLarge: true })).slice(-2)).toEqual([
    expect.stringContaining('"k1010" is too large'),
    '1 created, 11 skipped',
  ]);
  expect((await db.list({ prefix: '' })).items).toMatchObject([{ key: 'z' }]);
});

it('looks up no key of a large file if its range is empty, but notices a key at either end', async () => {
  const items = numbered(1_100);
  const getMany = vi.spyOn(db, 'getMany');
  for (const key of ['k1000', 'k2099']) {
    await db.put(key, 'other');
    expect(await load(items)).toContain(1);
    await db.delete(key);
  }
  await db.put('k2099\0', 'beside the range');
  getMany.mockClear();
  expect(await load(items)).toEqual([0, '1100 created']);
  expect(getMany.mock.calls.flatMap(([keys]) => keys)).toEqual([]);
});
