// @module-tag nightly
/** Backups and their tokens pass between this version and the last release, whose real Worker writes and restores them. */
import { afterEach, expect, test } from 'vitest';
import { MixedCloud } from '../sim/deployment/versions.ts';
import { Bucket, hour, minute } from '../sim/disaster.ts';
import { backupKey } from '../support/backup-keys.ts';
import { restoreClock } from '../support/real-clock.ts';
import { captureLog } from './recovery.ts';

captureLog();
afterEach(restoreClock);

type Vars = Record<string, string>;

function deploy(bucket: Bucket, vars: Vars, isReleased: boolean, startMs: number) {
  const cloud = new MixedCloud(bucket, {
    QUORATE_API_TOKEN: 'secret',
    BACKUP_EVERY: '1d',
    ...vars,
  });
  cloud.world.now = startMs;
  cloud.deploy({}, () => isReleased);
  const router = cloud.newIsolate('weur');
  const send = async (method: string, path: string, body?: unknown, token = 'secret') => {
    const headers = { authorization: `Bearer ${token}`, accept: 'application/json' };
    const init = { method, headers, body: JSON.stringify(body) ?? null };
    const response = await cloud.world.settle(router(path, init));
    const text = await response.text();
    expect(response.ok, `${method} ${path}: ${text}`).toBe(true);
    return JSON.parse(text);
  };
  return { cloud, send };
}

const { text: key } = backupKey(1);
const secret = { BACKUP_SECRET: 'hush' };
const keys = { QUORATE_BACKUP_KEYS: key };

test.for<[string, Vars, Vars, boolean]>([
  ["the release's backup with its secret", secret, secret, true],
  ["the release's backup with both secrets", { ...secret, ...keys }, { ...secret, ...keys }, true],
  [
    "the release's backup after a key was added",
    secret,
    { ...secret, QUORATE_BACKUP_KEYS: `${key},none` },
    true,
  ],
  ['a backup after a rollback', keys, { ...keys, BACKUP_SECRET: key }, false],
])('a recovery restores the data and tokens of %s', async ([, before, later, isReleased]) => {
  const bucket = new Bucket();
  const lost = deploy(bucket, before, isReleased, Date.parse('2027-01-01T23:50Z'));
  await lost.send('PUT', '/admin/tenants/acme', {});
  await lost.send('PUT', '/t/acme/v1/kv/a', 1);
  const { token } = await lost.send('POST', '/t/acme/v1/tokens', { scope: 'read' });
  await lost.cloud.world.pass(hour);
  lost.cloud.close();

  const next = deploy(bucket, later, !isReleased, lost.cloud.world.now + minute);
  await next.send('POST', '/admin/restore', {});
  await next.cloud.world.pass(5 * minute);
  expect(await next.send('GET', '/admin/restore')).toMatchObject({
    tokens: 'restored',
    incomplete: false,
  });
  expect(await next.send('GET', '/t/acme/v1/kv?prefix=', undefined, token)).toMatchObject({
    count: 1,
  });
  next.cloud.close();
});
