/** A deployment's settings for its members, and how invalid values are handled. */
import { beforeEach, describe, expect, it, test, vi } from 'vitest';
import { defaultSettings, settingsError, settingsOf } from '../../src/node-do/settings.ts';

const GiB = 1024 ** 3;

beforeEach(() => void vi.spyOn(console, 'warn').mockImplementation(() => {}));

it('logs each invalid value once', () => {
  const env = { REPLACE_AFTER: '1 huor', OPEN_TENANTS: 'flase', QUOTA_BYTES: 'many' };
  for (const _ of [1, 2]) settingsOf({ ...env, KEEP_DELETED_DAYS: '3' });
  expect(vi.mocked(console.warn).mock.calls.flat()).toEqual([
    expect.stringContaining('QUOTA_BYTES=many is invalid'),
    expect.stringMatching(/^REPLACE_AFTER=1 huor is invalid.*No member is replaced/),
    expect.stringContaining('OPEN_TENANTS=flase is invalid'),
  ]);
});

describe('QUOTA_BYTES', () => {
  it.each([
    [undefined, 2 * GiB],
    ['', 2 * GiB],
    ['0', 2 * GiB],
    ['-5', 2 * GiB],
    ['1e9', 2 * GiB],
    ['2GB', 2 * GiB],
    ['1000000', 1_000_000],
    [String(9 * GiB), 4 * GiB],
  ])('"%s" gives a valid quota', (text, expected) => {
    const env = text === undefined ? {} : { QUOTA_BYTES: text };
    expect(settingsOf(env).quotaBytes).toBe(expected);
  });
});

const revision = (revisions: number) => ({ mode: 'revision', revisions });
const periodic = (retentionMs: number) => ({ mode: 'periodic', retentionMs });

describe('automatic compaction', () => {
  it.each([
    ['', '', null],
    ['periodic', '0', null],
    ['', '1', periodic(3_600_000)],
    ['periodic', '24', periodic(86_400_000)],
    ['periodic', '1h30m', periodic(5_400_000)],
    ['periodic', '1.5h', periodic(5_400_000)],
    ['periodic', '90s', periodic(90_000)],
    ['periodic', '1500ms', periodic(1_500)],
    ['periodic', '1ms', null],
    ['periodic', '1 h', null],
    ['periodic', '-1h', null],
    ['periodic', 'soon', null],
    ['revision', '1000', revision(1_000)],
    ['revision', '1h', null],
    ['revision', '0', null],
    ['Revision', '1000', null],
  ])('in mode "%s" with retention "%s"', (mode, retention, expected) => {
    const env = { AUTO_COMPACTION_MODE: mode, AUTO_COMPACTION_RETENTION: retention };
    expect(settingsOf(env).autoCompaction).toEqual(expected);
    const isValid = expected !== null || retention === '' || retention === '0';
    expect(settingsError(env) === null).toBe(isValid && mode !== 'Revision');
  });
});

test('a service does not start with an invalid quota', () => {
  expect(settingsError({})).toBe(null);
  expect(settingsError({ QUOTA_BYTES: '1000' })).toBe(null);
  for (const QUOTA_BYTES of ['0', '2GB', String(5 * GiB), '-1'])
    expect(settingsError({ QUOTA_BYTES })).not.toBe(null);
  expect(settingsOf({})).toEqual(defaultSettings);
});
