/** Tests how `quorate serve` validates its files and variables before it starts. */
import { generateKeyPairSync } from 'node:crypto';
import {
  chmodSync,
  closeSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import koffi, { type LibraryHandle } from 'koffi';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { isOn, keyIn } from '../../../cli/system/certificates.ts';
import { lockData } from '../../../self-hosted/node/serving/data-lock.ts';
import { refuseForeignData } from '../../../self-hosted/node/serving/foreign-data.ts';
import { ensurePrivateDirectory } from '../../../self-hosted/node/serving/private-directory.ts';
import { notifyReady } from '../../../self-hosted/node/serving/service-manager.ts';
import { settingsFromEnvironment } from '../../../self-hosted/node/settings.ts';

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'quorate-start-'));
});

afterEach(() => rmSync(directory, { recursive: true, force: true }));

it('MEMORY_BUDGET_BYTES is 256 MiB by default, and at least 32 MiB', () => {
  const budgetOf = (MEMORY_BUDGET_BYTES: string) =>
    Number(settingsFromEnvironment({ MEMORY_BUDGET_BYTES }).variables?.MEMORY_BUDGET_BYTES);
  expect(['', '1073741824'].map(budgetOf)).toEqual([256 * 2 ** 20, 2 ** 30]);
  for (const invalid of ['1000000', '1GB'])
    expect(() => budgetOf(invalid)).toThrow('at least 33554432');
});

describe('API_TOKEN', () => {
  const tokenOf = (API_TOKEN: string) => settingsFromEnvironment({ ...process.env, API_TOKEN });

  it('ignores a trailing line ending', () => {
    expect(tokenOf('sesame\r\n').apiToken).toBe('sesame');
  });

  it('is rejected if it is only whitespace', () => {
    expect(() => tokenOf('\n')).toThrow('API_TOKEN contains only whitespace');
  });

  it('is rejected if it contains a line break, because no client could send it', () => {
    expect(() => tokenOf('one\ntwo')).toThrow('API_TOKEN contains a line break');
  });
});

it.each(['pkcs8', 'pkcs1'] as const)('an encrypted %s key is reported as encrypted', (type) => {
  const { privateKey } = generateKeyPairSync('rsa', {
    modulusLength: 2048,
    publicKeyEncoding: { type: 'spki', format: 'pem' },
    privateKeyEncoding: { type, format: 'pem', cipher: 'aes-128-cbc', passphrase: 'x' },
  });
  const read = () => keyIn('--key-file', 'a.key', Buffer.from(privateKey));
  expect(read).toThrow('--key-file a.key is encrypted; decrypt it with: openssl pkey');
});

it("--client-cert-auth accepts etcd's spellings, and rejects others instead of turning off", () => {
  expect([true, 'true', 'True', '1'].filter((flag) => !isOn(flag))).toEqual([]);
  expect([undefined, 'false', 'F', '0'].filter((flag) => isOn(flag))).toEqual([]);
  expect(() => isOn('yes')).toThrow('Invalid --client-cert-auth yes: expected true or false');
});

describe('a data directory', () => {
  const modeOf = (name: string) => statSync(join(directory, name)).mode & 0o777;

  it('is created with access for its owner only', { tags: 'posix' }, async () => {
    (await lockData(join(directory, 'new', 'data'))).release();
    expect([modeOf('new'), modeOf('new/data')]).toEqual([0o700, 0o700]);
  });

  it('restricts an existing objects directory to its owner', { tags: 'posix' }, () => {
    mkdirSync(join(directory, 'objects'));
    chmodSync(join(directory, 'objects'), 0o755);
    ensurePrivateDirectory(join(directory, 'objects'));
    expect(modeOf('objects')).toBe(0o700);
  });

  it("is rejected if it holds etcd's data or is a snapshot file", () => {
    mkdirSync(join(directory, 'member', 'snap'), { recursive: true });
    expect(() => refuseForeignData(directory)).toThrow('contains etcd data');
    expect(() => refuseForeignData(join(directory, 'member'))).not.toThrow();
    writeFileSync(join(directory, 'member', 'snap', 'db'), '');
    expect(() => refuseForeignData(join(directory, 'member'))).toThrow('contains etcd data');
    expect(() => refuseForeignData(join(directory, 'member', 'snap', 'db'))).toThrow('is a file');
  });

  it('is accepted if Quorate has used it before, whatever else it contains', async () => {
    mkdirSync(join(directory, 'member', 'snap'), { recursive: true });
    (await lockData(directory)).release();
    expect(() => refuseForeignData(directory)).not.toThrow();
  });
});

describe('the systemd readiness notification', { tags: 'linux' }, () => {
  const libc = process.platform === 'linux' ? koffi.load(null) : null;

  it('is sent by this process, to a path or an abstract socket', async () => {
    const [open, bind, receive] = [
      'int socket(int, int, int)',
      'int bind(int, const void *, uint32_t)',
      'intptr_t recv(int, _Out_ uint8_t *, size_t, int)',
    ].map((declared) => (libc as LibraryHandle).func(declared));
    for (const socket of [join(directory, 'notify'), `@${directory}`]) {
      const descriptor = open?.(1, 2, 0);
      const address = Buffer.from(`\x01\0${socket.replace('@', '\0')}`);
      expect(bind?.(descriptor, address, address.length)).toBe(0);
      await notifyReady(socket);
      const received = Buffer.alloc(100);
      const dontWait = 0x40;
      const length = receive?.(descriptor, received, received.length, dontWait);
      closeSync(descriptor);
      expect(received.subarray(0, length).toString()).toBe('READY=1');
    }
  });

  it('fails with an error if the socket does not exist', async () => {
    await expect(notifyReady(join(directory, 'nobody'))).rejects.toThrow('(ENOENT)');
  });
});
