/** Buckets that fail, refuse or truncate, and the choice of a destination. */
import { buffer } from 'node:stream/consumers';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { backupSettings } from '../../cli/system/backup-settings.ts';
import { kindOf, s3VariablesFor } from '../../src/backup/destination.ts';
import { R2Files } from '../../src/backup/r2.ts';
import { S3Files } from '../../src/backup/s3.ts';

// Retries do not pause, but the timeout for a response stays.
beforeEach(() => {
  const real = setTimeout;
  vi.stubGlobal('setTimeout', (run: () => void, ms: number) => real(run, ms < 10_000 ? 0 : ms));
});
afterEach(() => void vi.unstubAllGlobals());

const keys = { AWS_ACCESS_KEY_ID: 'key', AWS_SECRET_ACCESS_KEY: 'secret' };

/** A bucket that returns these responses in order, and then repeats the last one. */
function scripted(responses: (() => Response)[], variables = {}) {
  const requests: Request[] = [];
  const fetch = async (request: Request) =>
    (responses[Math.min(requests.push(request), responses.length) - 1] as () => Response)();
  return { requests, files: new S3Files('s3://b', { ...keys, ...variables }, { fetch }) };
}
const ok = () => new Response();
const error =
  (status: number, code: string, headers = {}) =>
  () =>
    new Response(`<Error><Code>${code}</Code><Message>why</Message></Error>`, { status, headers });
const page = (names: string[], rest: string) => () => {
  const entries = names.map((name) => `<Contents><Key>${name}</Key><Size>1</Size></Contents>`);
  return new Response(`<ListBucketResult>${entries.join('')}${rest}</ListBucketResult>`);
};
const truncated = '<IsTruncated>true</IsTruncated>';
const data = Uint8Array.of(1, 2, 3);

describe('S3', () => {
  it.each([
    [400, 'RequestTimeout'],
    [400, 'BadDigest'],
    [429, 'TooManyRequests'],
    [503, 'SlowDown'],
  ])('retries %i %s', async (status, code) => {
    const { files, requests } = scripted([...Array(4).fill(error(status, code)), ok]);
    await files.write('a', data);
    expect(requests).toHaveLength(5);
  });

  it.each([
    [403, 'ExpiredToken'],
    [507, 'StorageFull'],
  ])('reports %i %s without retrying', async (status, code) => {
    const { files, requests } = scripted([error(status, code)]);
    await expect(files.write('a', data)).rejects.toThrow(`status ${status} ${code}: why`);
    expect(requests).toHaveLength(1);
  });

  it('names the setting that is wrong', async () => {
    const moved = scripted([error(301, 'PermanentRedirect', { 'x-amz-bucket-region': 'eu-1' })]);
    await expect(moved.files.list('')).rejects.toThrow('set QUORATE_AWS_REGION=eu-1');
    for (const AWS_ENDPOINT_URL of ['https://s3.test/b', 'https://b.s3.test']) {
      const { files } = scripted([error(404, 'NoSuchKey')], { AWS_ENDPOINT_URL });
      await expect(files.list('')).rejects.toThrow("must not include the bucket's name");
    }
    const website = scripted([() => new Response('<html></html>')]);
    await expect(website.files.list('')).rejects.toThrow('not a bucket listing');
  });

  it('continues a truncated listing that has no token', async () => {
    const { files, requests } = scripted([page(['a', 'b'], truncated), page(['c&#x26;'], '')]);
    expect((await files.list('')).map(({ name }) => name)).toEqual(['a', 'b', 'c&']);
    expect(requests[1]?.url).toContain('start-after=b&marker=b');
  });

  it('never returns part of a listing', async () => {
    const stuck = scripted([page(['a'], truncated)]);
    await expect(stuck.files.list('')).rejects.toThrow('cannot be continued');
    const cut = scripted([() => new Response('<ListBucketResult><Cont'), page(['a'], '')]);
    expect(await cut.files.list('')).toHaveLength(1);
  });

  it('resumes a download that breaks off', async () => {
    async function* breaking() {
      yield data.subarray(0, 2);
      throw new Error('connection reset');
    }
    const broken = () => ({ ok: true, body: breaking() }) as unknown as Response;
    const { files } = scripted([broken, () => new Response(data)]);
    expect([...(await buffer(files.read('a')))]).toEqual([1, 2, 3]);
  });

  it('accepts keys that end with a newline', async () => {
    const { files, requests } = scripted([ok], { AWS_ACCESS_KEY_ID: 'key\n', AWS_REGION: 'r\n' });
    await files.remove(['a']);
    expect(requests[0]?.headers.get('authorization')).toMatch(/Credential=key\/\d+\/r\/s3/);
  });
});

describe('an R2 binding', () => {
  it('retries transient errors, and sends a checksum', async () => {
    const put = vi.fn().mockResolvedValue({});
    put.mockRejectedValueOnce(new Error('put: We encountered an internal error. (10001)'));
    put.mockRejectedValueOnce(new Error('Network connection lost.'));
    await new R2Files({ put } as never).write('a', data);
    expect(put).toHaveBeenCalledTimes(3);
    expect(put.mock.lastCall?.[2].sha256).toEqual(await crypto.subtle.digest('SHA-256', data));
  });

  it('reports a bucket lock without retrying', async () => {
    const remove = vi.fn().mockRejectedValue(new Error('delete: The object is locked. (10069)'));
    await expect(new R2Files({ delete: remove } as never).remove(['a'])).rejects.toThrow('locked');
    expect(remove).toHaveBeenCalledOnce();
  });
});

describe('a destination', () => {
  it.each(['r2://b/kv', 'gs://b', 's3:/b/kv', 's3:b', 'S3://b', '"s3://b"', 'host:/backups'])(
    '%s is refused',
    (BACKUP_TO) => {
      expect(() => backupSettings({ BACKUP_TO })).toThrow(/^BACKUP_TO: .* not a supported/);
    },
  );

  it.each(['/var/backups', 'backups', 'C:\\backups', 'run-2026-12-22T10:00', './r2:'])(
    '%s is a directory',
    (address) => expect(kindOf(address)).toBe('directory'),
  );

  it('of a jurisdiction never mixes its keys with the general ones', () => {
    const general = { ...keys, AWS_SESSION_TOKEN: 't', AWS_ENDPOINT_URL_S3: 'us', AWS_REGION: 'r' };
    const own = { AWS_ACCESS_KEY_ID_EU: 'eu-key', AWS_ENDPOINT_URL_EU: 'eu' };
    expect(s3VariablesFor('eu', { ...general, ...own })).toMatchObject({
      AWS_ACCESS_KEY_ID: 'eu-key',
      AWS_SECRET_ACCESS_KEY: '',
      AWS_SESSION_TOKEN: '',
      AWS_ENDPOINT_URL: 'eu',
      AWS_ENDPOINT_URL_S3: '',
      AWS_REGION: 'r',
    });
  });
});
