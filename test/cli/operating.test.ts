// @module-tag nightly
/** The operator's commands against real servers. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command } from 'commander';
import { expect, it, onTestFinished, vi } from 'vitest';
import { defineClient } from '../../cli/commands/define.ts';
import { connect } from '../../client/index.ts';
import { etcdCommands } from '../../etcd/node/commands.ts';
import { freePort } from '../support/free-port.ts';
import { Program } from '../support/program.ts';
import { serveNodes } from '../support/served-nodes.ts';
import { withServer } from '../support/server.ts';
import { waits } from '../support/waits.ts';

const token = 'secret';
const env = { API_TOKEN: token };

const commandsAt = (url: string) => async (words: string) => {
  const [out, err] = [[] as string[], [] as string[]];
  using _log = vi.spyOn(console, 'log').mockImplementation((line) => void out.push(line));
  using _error = vi.spyOn(console, 'error').mockImplementation((line) => void err.push(line));
  const program = new Command();
  defineClient(program, etcdCommands);
  const args = ['--server', url, '--token', token, ...words.split(' ')];
  await program.parseAsync(args, { from: 'user' });
  const code = process.exitCode;
  process.exitCode = undefined;
  return { code, out: out.join('\n'), err: err.join('\n') };
};

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-operating-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

it('`tenants create` prints the ID, and `tenants backups --now` waits for the latest writes', () => {
  const backups = { BACKUP_EVERY: '1d', BACKUP_TO: temporaryDirectory() };
  return withServer({ members: 1, env: { ...env, ...backups } }, async ({ url }) => {
    const quorate = commandsAt(url);
    await quorate('tenants create acme');
    await quorate('tenants delete acme');
    const { out } = await quorate('tenants create acme');
    const { id } = JSON.parse((await quorate('tenants get acme --json')).out);
    expect(id).not.toBe('acme');
    expect(out).toMatch(new RegExp(`^name .* id\nacme .* ${id}$`));
    for (const value of ['a', 'b']) {
      const { revision } = await connect(url, { token, tenant: 'acme' }).put('key', value);
      expect(await quorate('tenants backups acme --now')).toMatchObject({
        code: 0,
        out: expect.stringContaining(`.r${revision}.snapshot`),
      });
    }
    expect((await quorate('tenants backups misspelled --now')).code).toBe(4);
  });
});

it('`members move-leader`, `compact` and the refusals outside a cluster', () =>
  withServer({ members: 3, env }, async ({ url }) => {
    const quorate = commandsAt(url);
    const db = connect(url, { token });
    const { revision } = await db.put('key', 'old');
    await db.put('key', 'new');
    expect(await quorate('members move-leader 2')).toMatchObject({ code: 0, out: 'leader\n2' });
    expect(JSON.parse((await quorate('members --json')).out).leader).toBe(2);
    expect((await quorate('members move-leader 9')).err).toContain('choose a voter');
    expect(await quorate('members recover 1')).toMatchObject({
      code: 2,
      err: expect.stringMatching(/tenant default.*member 1 lacks.*--yes/),
    });
    expect(await quorate('members recover 1 --yes')).toMatchObject({
      code: 1,
      err: expect.stringContaining('has a quorum'),
    });

    const gateway = async (body: object) => {
      const init = { method: 'POST', headers: { authorization: `Bearer ${token}` } };
      const path = `${url}/v3/maintenance/alarm`;
      return (await fetch(path, { ...init, body: JSON.stringify(body) })).text();
    };
    await gateway({ action: 'ACTIVATE', alarm: 'NOSPACE', memberID: '1' });
    expect(await quorate('compact current --tenant default')).toMatchObject({
      code: 2,
      err: expect.stringMatching(/tenant default.*whole history.*--yes/),
    });
    expect((await db.get('key', { revision }))?.text()).toBe('old');
    expect((await quorate('compact 999 --yes')).err).toContain('to see the current revision');
    expect(await quorate('compact current --yes')).toMatchObject({ code: 0 });
    await expect(db.get('key', { revision })).rejects.toMatchObject({ code: 'compacted' });
    expect(await gateway({})).toContain('NOSPACE');
    expect(await quorate('compact current --clear-alarm --yes')).toMatchObject({ code: 0 });
    expect(await gateway({})).not.toContain('NOSPACE');
    expect(await quorate('compact all')).toMatchObject({ code: 2 });

    for (const words of [
      'nodes add d http://127.0.0.1:2380',
      'nodes remove d',
      'tenants backups --now',
    ])
      expect((await quorate(words)).code).toBe(3);
  }));

it('`nodes` adds and removes a node, and `members recover` survives the loss of a majority', async () => {
  const [first, ...others] = await serveNodes(3, { env });
  const quorate = commandsAt(first.url);
  const succeeds = (words: string) =>
    vi.waitUntil(
      async () => {
        const result = await quorate(words);
        return result.code === 0 && result;
      },
      { timeout: waits.job, interval: 500 },
    );
  await succeeds('tenants create acme');
  await connect(first.url, { token, tenant: 'acme' }).put('key', 'kept');

  const add = `nodes add d http://127.0.0.1:${await freePort()}`;
  const { out } = await succeeds(`${add} --json`);
  expect(await quorate(`${add} --json`)).toMatchObject({ code: 0, out });
  expect(await quorate(add.replace(' d ', ' n1 '))).toMatchObject({ code: 2 });
  const args = ['--listen-client-urls', `http://127.0.0.1:${await freePort()}`];
  const added = Program.start('scripts/serve.ts', { args, env: { ...env, ...JSON.parse(out) } });
  onTestFinished(async () => void (await added.stop('SIGTERM')));
  await expect
    .poll(async () => (await quorate('nodes')).out, { timeout: waits.job })
    .toMatch(/^d +\S+ +ready$/m);
  await succeeds('status --wait');
  expect((await quorate('nodes remove d --tenant acme')).err).toContain('--tenant cannot limit');
  expect(await succeeds('nodes remove d')).toMatchObject({ out: 'removed d' });
  expect(await quorate('nodes remove d')).toMatchObject({ code: 2 });
  await succeeds('status --wait');

  for (const { program } of others) await program.stop('SIGTERM');
  for (const tenant of ['_system', 'acme']) {
    const status = await quorate(`status --json --tenant ${tenant}`);
    const { members } = JSON.parse(status.out);
    const { place } = members.find(({ groupId }: { groupId?: string }) => groupId);
    expect(await quorate(`members recover ${place} --tenant ${tenant} --yes`)).toMatchObject({
      code: 0,
      err: expect.stringContaining(`--successor ${place} --group `),
    });
  }
  expect((await connect(first.url, { token, tenant: 'acme' }).get('key'))?.text()).toBe('kept');
}, 300_000);
