// @module-tag nightly
// @module-tag linux
/** The procedures in docs/operate that restore or change data work as they are written. */
import { readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { connectAdmin } from '../../../client/entries/admin.ts';
import { type Client, connect } from '../../../client/index.ts';
import { freePort } from '../../support/free-port.ts';
import { withServer } from '../../support/server.ts';
import { Shell, shellBlocks } from '../../support/shell.ts';
import { waits } from '../../support/waits.ts';

const token = 's3cret';
const key = Buffer.alloc(32, 7).toString('base64');
const pageOf = (name: string) => readFileSync(`docs/operate/${name}.md`, 'utf8');
const blocksOf = (page: string, heading: string) =>
  shellBlocks(pageOf(page).split(`# ${heading}\n`)[1]?.split(/^#/m)[0] ?? '');

interface Deployment {
  readonly shell: Shell;
  readonly url: string;
  /** The tenant acme. */
  readonly db: Client;
}

function withDeployment(use: (deployment: Deployment) => Promise<void>): Promise<void> {
  const shell = new Shell();
  onTestFinished(() => shell.close());
  // workerd reads secrets from the environment.
  vi.stubEnv('QUORATE_BACKUP_KEYS', key);
  onTestFinished(() => void vi.unstubAllEnvs());
  const backups = { BACKUP_EVERY: '1h', BACKUP_TO: `${shell.directory}/backups` };
  const env = { API_TOKEN: token, QUORATE_BACKUP_KEYS: key, ...backups };
  return withServer({ members: 1, env }, async ({ url }) => {
    await shell.run(`export QUORATE_URL=${url} QUORATE_TOKEN=${token}`);
    await connectAdmin(url, { token }).tenants.create('acme');
    await use({ shell, url, db: connect(url, { token, tenant: 'acme' }) });
  });
}

/** Sets BACKUP to a new backup of acme. */
async function backUp(shell: Shell): Promise<void> {
  const listed = await shell.run('quorate tenants backups acme --now');
  await shell.run(`BACKUP=${/acme\/\S+\.snapshot/.exec(listed)?.[0]}`);
}

it('a restore keeps the origin, and an upload under a free name does not', () =>
  withDeployment(async ({ shell, url, db }) => {
    const { tenants } = connectAdmin(url, { token });
    const [replace = ''] = blocksOf('backups', 'Restore a tenant in place');
    const [save = '', upload = ''] = blocksOf('backups', 'Taking a snapshot').join().split('\n');
    async function originAfter(command: string) {
      await shell.run(command);
      expect((await db.get('credits'))?.json()).toBe(100);
      const tenant = await tenants.get('acme');
      return tenant?.origin?.id ?? tenant?.id;
    }
    await db.put('credits', 100);
    await shell.run(save);
    await backUp(shell);

    await db.put('credits', 0);
    expect(await originAfter(replace)).toBe('acme');
    await expect(db.get('credits', { revision: 2 })).rejects.toMatchObject({ code: 'compacted' });
    for (const purge of [false, true]) {
      await tenants.delete('acme', { purge });
      expect(await originAfter(replace.replace('--replace', ''))).toBe('acme');
    }
    await tenants.delete('acme');
    expect(await originAfter(upload.replace('acme-2', 'acme'))).not.toBe('acme');
  }));

it('copying keys back leaves the other keys, and erasing the copy leaves the backup', () =>
  withDeployment(async ({ shell, db }) => {
    await db.put('orders/1', 'paid');
    await backUp(shell);
    await db.put('orders/1', 'wrong');
    await db.put('orders/2', 'new');
    const steps = blocksOf('backups', 'Copy keys back from a backup').join('');
    await shell.run(`${steps.replace(' --dry-run', '')} quorate tenants erase acme-copy`);
    const { items } = await db.list({ prefix: '' });
    expect(items.map((item) => item.text())).toEqual(['paid', 'new']);
    await shell.run('test -f "backups/$BACKUP"');
  }));

it('the backfill changes the clone first, then the tenants, and can be undone', () =>
  withDeployment(async ({ shell, url, db }) => {
    const page = pageOf('changing-data');
    const script = /```js\n(.*?)```/s.exec(page)?.[1] ?? '';
    const client = resolve('client/index.ts');
    writeFileSync(`${shell.directory}/backfill.mjs`, script.replace('quorate/client', client));
    const [rehearse = '', backup = '', backfill = '', all = '', ...undo] = shellBlocks(page);
    await db.put('bookings/1', { name: 'Ann' });
    await db.put('bookings/2', { name: 'Bob', seats: 2 });
    expect(await shell.run(rehearse)).toMatch(/^\+.*bookings\/1.*"seats":1/m);
    expect((await db.get('bookings/1'))?.json()).toEqual({ name: 'Ann' });
    expect(await shell.run(backup + backfill)).toMatch(/found 1 old.*found 0 old/s);
    expect((await db.get('bookings/1'))?.json()).toEqual({ name: 'Ann', seats: 1 });
    await connectAdmin(url, { token }).tenants.update('acme-rehearsal', { state: 'suspended' });
    expect(await shell.run(`${all.trim()} 2>&1`)).not.toContain('suspended');
    await shell.run(undo.join('').replace(' --dry-run', ''));
    expect((await db.get('bookings/1'))?.json()).toEqual({ name: 'Ann' });
  }));

it('a rehearsal restores a copy of the backups', () =>
  withDeployment(async ({ shell, db }) => {
    await db.put('orders/1', 'paid');
    await backUp(shell);
    const port = String(await freePort());
    const [serve = '', ...steps] = blocksOf('disaster-recovery', 'Rehearse a recovery').map(
      (block) => block.replace('2479', port),
    );
    await shell.run(`unset QUORATE_URL QUORATE_TOKEN; export QUORATE_BACKUP_KEYS=${key}
      mkdir rehearsal; cp -R backups rehearsal/backups
      ${serve.trim()} > server.log 2>&1 &`);
    const log = () => shell.run('cat server.log');
    await expect.poll(log, { timeout: waits.job }).toContain('is listening on');
    expect(await shell.run(steps.join(''))).toMatch(/orders\/1\s+paid/);
  }));
