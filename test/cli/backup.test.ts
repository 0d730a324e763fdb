/** `quorate tenants backup` into a directory, against a service that only serves snapshots. */

import { once } from 'node:events';
import {
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { gzipSync } from 'node:zlib';
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { backUp, keepRule } from '../../cli/commands/backup.ts';
import { ProgressLine } from '../../cli/commands/snapshots/progress.ts';
import { openSource } from '../../cli/commands/snapshots/source.ts';
import { etcdFiles } from '../../etcd/node/snapshot-files.ts';
import { encodePart } from '../../src/backup/format.ts';
import type { Tenant } from '../../src/common/protocol/responses/tenant.ts';
import { backupKey, keyIdOfFile } from '../support/backup-keys.ts';
import { startS3 } from '../support/s3-server.ts';
import { noIdleTimeout } from '../support/stub-service.ts';

let serviceKeyId: string | undefined;
let hasStatus: boolean;
const service = createServer(noIdleTimeout, async ({ url = '' }, response) => {
  response.setHeader('kv-revision', 200);
  if (url.endsWith('/v1/snapshot')) response.end(await encodePart([], new Uint8Array(), true));
  else if (url.endsWith('/backups/status') && !hasStatus) response.writeHead(500).end();
  else if (url.endsWith('/backups/status')) response.end(JSON.stringify({ key_id: serviceKeyId }));
  else response.end(JSON.stringify({ leader: 1, members: [{ place: 1, groupId: 'bb' }] }));
});
beforeAll(() => void service.listen(0, '127.0.0.1'));
afterAll(() => void service.close());

let root: string;
let errors: string[];
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'quorate-backup-'));
  errors = [];
  serviceKeyId = undefined;
  hasStatus = true;
  const spies = [
    vi.spyOn(console, 'error').mockImplementation((line) => void errors.push(line)),
    vi.spyOn(console, 'log').mockImplementation(() => {}),
  ];
  return () => {
    for (const spy of spies) spy.mockRestore();
    vi.unstubAllEnvs();
    rmSync(root, { recursive: true });
  };
});

const tenant = (name: string) => ({ name, id: name, state: 'active' }) as Tenant;
const bank = { ...tenant('bank'), jurisdiction: 'eu' } as const;
const filesOf = (directory: string) => readdirSync(join(root, directory)).sort();
const fresh = expect.stringMatching(/\.gbb\.r200\.snapshot$/);

async function run(tenants: Parameters<typeof backUp>[1], address = root): Promise<number> {
  if (!service.listening) await once(service, 'listening');
  const server = `http://127.0.0.1:${(service.address() as AddressInfo).port}`;
  const connection = { login: { server }, isJson: true } as never;
  return backUp(connection, tenants, address, { keep: keepRule('1 daily') });
}

function createBackups(directory: string, ...names: string[]): string[] {
  mkdirSync(join(root, directory));
  for (const name of names) writeFileSync(join(root, directory, name), 'old');
  return names;
}

it('a tenant whose directory cannot be written does not stop the other backups', {
  tags: 'posix',
}, async () => {
  writeFileSync(join(root, 'acme'), '');
  expect(await run([tenant('acme'), tenant('shop')])).toBe(4);
  expect(errors).toEqual([expect.stringMatching(/^acme: .*not a directory/)]);
  expect(filesOf('shop')).toEqual([fresh]);
});

it("keeps the last backup of another group, and prunes its own group's", async () => {
  const [lost] = createBackups(
    'acme',
    '2020-01-01T010000Z.gaa.r100.snapshot',
    '2020-01-02T010000Z.gbb.r150.snapshot',
  );
  expect(await run([tenant('acme')])).toBe(0);
  expect(filesOf('acme')).toEqual([lost, fresh]);
});

it("honours the service's marks, and writes none", async () => {
  const [held, expired] = [1, 2].map((day) => `2020-01-0${day}T010000Z.gbb.r150.snapshot`);
  const kept = [`${held}`, `${held}.keep-until-2999-01-01T000000Z`];
  createBackups('acme', ...kept, `${expired}`, `${expired}.keep-until-2020-01-09T010000Z`);
  expect(await run([tenant('acme')])).toBe(0);
  expect(filesOf('acme')).toEqual([...kept, fresh]);
});

it('saves a tenant with a jurisdiction only where the operator allows it', async () => {
  const old = createBackups(
    'bank',
    '2020-01-01T010000Z.r1.snapshot',
    '2020-01-02T010000Z.r2.snapshot',
  );
  expect(await run([bank])).toBe(4);
  expect(errors).toEqual([expect.stringContaining('BACKUP_TO_EU')]);
  vi.stubEnv('BACKUP_TO_EU', join(root, 'eu'));
  expect(await run([bank])).toBe(0);
  expect([filesOf('bank'), filesOf('eu/bank')]).toEqual([old, [fresh]]);
  vi.stubEnv('BACKUP_TO_EU', '');
  vi.stubEnv('BACKUP_OUTSIDE_JURISDICTION', 'eu');
  expect(await run([bank])).toBe(0);
  expect(filesOf('bank')).toEqual([old[1], fresh]);
});

it("reads a jurisdiction's variables with the prefix QUORATE_", async () => {
  vi.stubEnv('QUORATE_BACKUP_OUTSIDE_JURISDICTION', 'eu');
  expect(await run([bank])).toBe(0);
  vi.stubEnv('QUORATE_BACKUP_TO_EU', join(root, 'eu'));
  expect(await run([bank])).toBe(0);
  expect([filesOf('bank'), filesOf('eu/bank')]).toEqual([[fresh], [fresh]]);
});

it("reads a bucket's variables with the prefix QUORATE_, unless the short ones differ", async () => {
  const s3 = await startS3();
  onTestFinished(() => void s3.close());
  for (const [name, value] of Object.entries(s3.env)) {
    vi.stubEnv(name, undefined);
    vi.stubEnv(`QUORATE_${name}`, value);
  }
  expect(await run([tenant('acme')], 's3://bucket/prefix')).toBe(0);
  const [name = ''] = s3.objects.keys();
  const url = `s3://bucket/${name.slice(name.indexOf('prefix/'))}`;
  expect(await restore(url)).toEqual(Buffer.from(await encodePart([], new Uint8Array(), true)));

  vi.stubEnv('AWS_ACCESS_KEY_ID', 'other');
  const conflict = 'AWS_ACCESS_KEY_ID and QUORATE_AWS_ACCESS_KEY_ID have different values';
  await expect(run([tenant('acme')], 's3://bucket/prefix')).rejects.toThrow(conflict);
  await expect(restore(url)).rejects.toThrow(conflict);
  expect(await run([tenant('acme')])).toBe(0);
});

it('refuses an unknown scheme', async () => {
  await expect(run([], 'r2://bucket')).rejects.toThrow('not a supported backup destination');
});

const [first, second] = [backupKey(1), backupKey(2)];
const useKeys = (list: string) => vi.stubEnv('QUORATE_BACKUP_KEYS', list);
const newestPath = () => join(root, 'acme', filesOf('acme').at(-1) as string);
const restore = async (path: string) =>
  buffer((await openSource(path, new ProgressLine(), etcdFiles)) as AsyncIterable<Uint8Array>);

it('writes no unencrypted backup of a service that encrypts, unless the key is `none`', async () => {
  serviceKeyId = first.id;
  useKeys('');
  await expect(run([tenant('acme')])).rejects.toThrow('set QUORATE_BACKUP_KEYS here too');
  expect(filesOf('.')).toEqual([]);
  useKeys('none');
  expect(await run([tenant('acme')])).toBe(0);
  expect(keyIdOfFile(readFileSync(newestPath()))).toBe('none');
});

it('writes no unencrypted backup if it cannot learn whether the service encrypts', async () => {
  hasStatus = false;
  useKeys('');
  await expect(run([tenant('acme')])).rejects.toMatchObject({ status: 500 });
  expect(filesOf('.')).toEqual([]);
  useKeys('none');
  expect(await run([tenant('acme')])).toBe(0);
});

it('saves an idle tenant again under a new key, and stops if the key is lost', async () => {
  const idle = { ...tenant('acme'), usage: { revision: 200, reported_at: '2020-01-01' } } as Tenant;
  for (const [list, keyId] of [
    ['', 'none'],
    [first.text, first.id],
    [`${second.text},${first.text}`, second.id],
    ['none', 'none'],
  ] as const) {
    useKeys(list);
    expect([await run([idle]), keyIdOfFile(readFileSync(newestPath()))]).toEqual([0, keyId]);
  }
  useKeys(first.text);
  await run([idle]);
  useKeys('');
  expect(await run([tenant('acme')])).toBe(4);
  expect(errors).toEqual([expect.stringContaining(first.id)]);
  expect(keyIdOfFile(readFileSync(newestPath()))).toBe(first.id);
  useKeys('hunter2');
  await expect(run([idle])).rejects.toThrow('QUORATE_BACKUP_KEYS is invalid');
});

it('`quorate restore` decrypts a backup only with its key and its name', {
  tags: 'posix',
}, async () => {
  const plain = Buffer.from(await encodePart([], new Uint8Array(), true));
  useKeys(first.text);
  await run([tenant('acme')]);
  const path = newestPath();
  const [link, copy, download] = [join(root, 'latest'), join(root, 'copy'), join(root, 'download')];
  symlinkSync(path, link);
  copyFileSync(path, copy);
  writeFileSync(download, plain);
  for (const file of [path, link, download]) expect(await restore(file)).toEqual(plain);
  await expect(restore(copy)).rejects.toThrow('was written as acme/');
  useKeys('');
  await expect(restore(path)).rejects.toThrow(first.id);
  useKeys(first.text);
  writeFileSync(path, plain);
  await expect(restore(path)).rejects.toThrow('is not encrypted');
  await expect(restore(link)).rejects.toThrow('is not encrypted');
  const etcdFile = Buffer.alloc(8192);
  etcdFile.writeUInt32LE(0xed0cdaed, 16);
  for (const forged of [etcdFile, gzipSync(etcdFile), gzipSync(plain)]) {
    writeFileSync(path, forged);
    for (const file of [path, link])
      await expect(restore(file)).rejects.toThrow('has been altered');
  }
  useKeys(`${first.text},none`);
  expect(await restore(path)).toEqual(plain);
});

it('encrypts a backup in a bucket, and restores it by its URL', { tags: 'long' }, async () => {
  const s3 = await startS3();
  onTestFinished(() => void s3.close());
  for (const [name, value] of Object.entries(s3.env)) vi.stubEnv(name, value);
  useKeys(first.text);
  expect(await run([tenant('acme')], 's3://bucket/prefix')).toBe(0);
  const [[name = '', file = Buffer.of()] = []] = s3.objects;
  expect(keyIdOfFile(file)).toBe(first.id);
  const url = `s3://bucket/${name.slice(name.indexOf('prefix/'))}`;
  expect(await restore(url)).toEqual(Buffer.from(await encodePart([], new Uint8Array(), true)));
});
