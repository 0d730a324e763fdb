/** No setting is ignored silently, and messages spell variables as the deployment must. */
import { beforeEach, expect, it, vi } from 'vitest';
import { devVariables } from '../../scripts/dev/variables.ts';
import { variablesHelp } from '../../self-hosted/node/settings.ts';
import { readEnv } from '../../src/common/settings/config.ts';
import { noDestination } from '../../src/control/backups/storage.ts';
import { beginIsolate } from '../support/isolate.ts';

beforeEach(() => void beginIsolate());

it.each([
  ['BACKUP_EVERY BACKUPS', {}, 'BACKUP_EVERY BACKUPS'],
  ['BACKUPS BACKUP_SECRET', { QUORATE_BACKUP_EVERY: '1d' }, 'BACKUPS BACKUP_SECRET'],
  ['BACKUPS', { QUORATE_BACKUP_EVERY: '1d', QUORATE_BACKUP_TO: 's3://a' }, ''],
  ['ALERT_URL', { QUORATE_ALERT_FORMAT: 'text' }, 'ALERT_URL'],
  ['OPEN_TENANTS KEEP_DELETED_DAYS', { QUORATE_KEEP_DELETED_DAYS: '' }, 'OPEN_TENANTS'],
  ['ALERT_URL', { QUORATE_ALERT_URL: '' }, ''],
  ['API_TOKEN BACKUPS ALERT_URL MEMBERS JWT_ISSUER', {}, 'ALERT_URL'],
])('of %s beside %j, a Worker reads none and warns of "%s"', (bare, prefixed, warned) => {
  const warn = vi
    .spyOn(console, 'warn')
    .mockImplementation(() => {})
    .mockClear();
  const env = { QUORATE_PREFIXED_ONLY: 'true', ...prefixed };
  for (const name of bare.split(' '))
    Object.defineProperty(env, name, { enumerable: true, get: () => expect.unreachable(name) });
  readEnv(env);
  expect(warn.mock.calls.map(([text]) => text.split(' ')[0]).join(' ')).toBe(warned);
});

it('a message names the prefixed variables, which every deployment reads', () => {
  readEnv({ QUORATE_PREFIXED_ONLY: 'true' });
  expect(noDestination()).toMatch(/ QUORATE_BACKUP_TO, .* QUORATE_BACKUPS$/);
  readEnv({});
  expect(noDestination()).toMatch(/ QUORATE_BACKUP_TO, .* QUORATE_BACKUPS$/);
});

it('npm start passes on each variable of the server, or warns', () => {
  const names = variablesHelp.match(/(?<=^ {2})[A-Z_]+/gm) ?? [];
  const silent = [...names, 'API_TOKEN'].filter((name) => {
    const bucket = name.includes('AWS_') && { QUORATE_BACKUP_TO: 's3://bucket' };
    const { variables, warnings } = devVariables({ ...bucket, [name]: 'x' } as NodeJS.ProcessEnv);
    return !Object.values(variables).includes('x') && !warnings.join().includes(name);
  });
  // These two become wrangler's flags.
  expect(silent).toEqual(['PORT', 'DATA_DIR']);
});
