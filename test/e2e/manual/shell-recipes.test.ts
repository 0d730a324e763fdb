// @module-tag long
/** The manual's shell recipes succeed, and fail when they must. */
import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { withKeys } from '../../../src/backup/encryption.ts';
import { noSavedParts, savePart } from '../../../src/backup/parts.ts';
import { R2Files } from '../../../src/backup/r2.ts';
import { Bucket } from '../../sim/disaster.ts';
import { backupKey } from '../../support/backup-keys.ts';
import { withServer } from '../../support/server.ts';
import { shellBlocks } from '../../support/shell.ts';

const has = (program: string) => !spawnSync(program, ['--version']).error;

function run(shell: string, page: string, word: string, env: object, cwd = tmpdir()) {
  const blocks = shellBlocks(readFileSync(`docs/${page}.md`, 'utf8'));
  const script = blocks.find((block) => block.includes(word)) ?? expect.unreachable();
  return new Promise<{ code: unknown; errors: string }>((resolve) =>
    execFile(shell, ['-c', script], { cwd, env: { ...process.env, ...env } }, (error, _, errors) =>
      resolve({ code: error?.code ?? 0, errors }),
    ),
  );
}

describe.skipIf(!has('curl'))('the outside monitor', () => {
  const monitor = async (KV: string, MONITOR_TOKEN = 'sesame') =>
    (await run('sh', 'operate/operations', 'MONITOR_TOKEN', { KV, MONITOR_TOKEN })).code;

  it('succeeds with a healthy server and its token', () =>
    withServer({ env: { API_TOKEN: 'sesame' } }, async ({ url }) => {
      await expect.poll(() => monitor(url)).toBe(0);
      expect(await monitor(url, 'wrong')).toBe(1);
    }));

  it.for([302, 200, 503])("fails for a gateway's page with the status %i", async (status) => {
    const gateway = createServer((_, response) =>
      response.writeHead(status, { location: '/login' }).end('<p>Sign in</p>'),
    ).listen(0, '127.0.0.1');
    onTestFinished(() => void gateway.close());
    await once(gateway, 'listening');
    expect(await monitor(`http://127.0.0.1:${(gateway.address() as AddressInfo).port}`)).toBe(1);
  });
});

describe.skipIf(!has('jose')).each(['sh', 'zsh'].filter(has))('opening a backup in %s', (shell) => {
  const key = backupKey(0xfb);
  const name = 'acme/2026-12-22T010000Z.g5f0c.r181.snapshot';

  async function save(list: string, parts: number) {
    const bucket = new Bucket();
    const files = withKeys(new R2Files(bucket.binding()), list);
    let saved = noSavedParts;
    for (let at = 1; at <= parts; at += 1)
      saved = await savePart(files, name, [Buffer.from(`balance=${at}`)], at === parts, saved);
    return [...bucket.objects].map(([path, bytes]) => [path, Buffer.from(bytes)] as const);
  }

  async function open(parts: number, damaged = -1, KEY = key.text) {
    const directory = mkdtempSync(join(tmpdir(), 'quorate recipe '));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const FILE = join(directory, name);
    // The directory is a link, and has other files with similar names.
    mkdirSync(join(directory, 'real', 'copy'), { recursive: true });
    symlinkSync(join(directory, 'real'), dirname(FILE));
    for (const other of [`${FILE}.0001.bak`, `${dirname(FILE)}/copy/${basename(FILE)}.0001`])
      writeFileSync(other, '');
    for (const [at, [path, bytes]] of (await save(key.text, parts)).entries()) {
      if (at === damaged) bytes.writeUInt8(bytes.readUInt8(bytes.length - 1) ^ 1, bytes.length - 1);
      writeFileSync(join(directory, path), bytes);
    }
    const result = await run(
      shell,
      'reference/backup-reference',
      'jose jwe',
      { FILE, KEY },
      directory,
    );
    const plain = join(directory, 'plain.snapshot');
    return { ...result, plain: existsSync(plain) && readFileSync(plain) };
  }

  it.for([1, 3])('joins %i parts', async (parts) => {
    const plain = Buffer.concat((await save('', parts)).map(([, bytes]) => bytes));
    expect(await open(parts)).toEqual({ code: 0, errors: '', plain });
  });

  it('stops at a damaged part or a wrong key, and leaves no result', async () => {
    const failure = (part: string) => ({
      code: 1,
      errors: expect.stringContaining(`${part} is damaged`),
      plain: false,
    });
    expect(await open(3, 1)).toEqual(failure('.0002'));
    expect(await open(3, 2)).toEqual(failure('.snapshot'));
    expect(await open(3, -1, backupKey(2).text)).toEqual(failure('.0001'));
  });
});
