/** The settings of a Worker without the binding RAFT_NODE. test/e2e/no-binding.test.ts runs one. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { worker } from '../../src/common/runtime/own-export.ts';
import { configOf, readEnv } from '../../src/common/settings/config.ts';
import { beginIsolate } from '../support/isolate.ts';

beforeEach(() => {
  beginIsolate();
  worker.exports = {};
});
afterEach(() => {
  worker.exports = undefined;
  vi.restoreAllMocks();
});

it.each([
  [{}, 'QUORATE_API_TOKEN'],
  [{ QUORATE_PREFIXED_ONLY: '' }, 'QUORATE_API_TOKEN'],
  [{ QUORATE_PREFIXED_ONLY: 'false' }, 'API_TOKEN'],
  [{ RAFT_NODE: {} }, 'API_TOKEN'],
])('with %j, the token is %s', (env, name) => {
  expect(configOf(readEnv({ ...env, API_TOKEN: 'theirs' })).tokenName).toBe(name);
});

it.each([
  [{ BACKUP_EVERY: '1d', BACKUPS: {} }, ['BACKUP_EVERY', 'BACKUPS']],
  [{ BACKUPS: {} }, ['BACKUPS']],
  [{ BACKUPS: {}, QUORATE_BACKUPS: {} }, []],
  [{ BACKUPS: {}, QUORATE_PREFIXED_ONLY: 'true' }, []],
])('with %j, the log names %j', (env, names) => {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
  readEnv(env);
  expect(warn.mock.calls.flat()).toEqual(
    names.map(
      (name) => `${name} is ignored because RAFT_NODE is not bound; rename it to QUORATE_${name}`,
    ),
  );
});
