/** `quorate migrate` from a real etcd. test/etcd/migrate.test.ts has the cases that need no network. */

import { describe, expect, it } from 'vitest';
import { startBridge } from '../../support/bridge.ts';
import { certPath } from '../../support/cert-path.ts';
import { etcdVersion, withEtcd } from '../../support/etcd.ts';
import { etcdctl, quorate, whileMigrating } from '../../support/migrate.ts';
import { withServer } from '../../support/server.ts';

const tls = {
  cert: certPath('server.pem'),
  key: certPath('server.key'),
  authority: certPath('authority.pem'),
};

async function post(url: string, body: object, authorization = '') {
  const response = await fetch(url, {
    method: 'POST',
    body: JSON.stringify(body),
    headers: authorization ? { authorization } : {},
  });
  return (await response.json()) as Record<string, unknown>;
}

const allKeys = { key: btoa('\0'), range_end: btoa('\0') };

describe.skipIf(etcdVersion() === null)('quorate migrate', () => {
  it('moves an etcd with TLS and users into the default tenant, across restarts and a compaction', () =>
    withServer({ members: 3 }, (server) =>
      withEtcd(
        async (url, { tlsUrl }) => {
          for (const command of [
            'user add root:secret',
            'user grant-role root root',
            'put gone 1',
            'auth enable',
          ])
            await etcdctl(url, ...command.split(' '));
          const ctl = (command: string) =>
            etcdctl(url, '--user=root:secret', ...command.split(' '));
          const args = [
            ...[
              '--server',
              server.url,
              '--from',
              `https://127.0.0.1:1,${tlsUrl}`,
              '--user',
              'root:secret',
            ],
            ...[
              '--cacert',
              tls.authority,
              '--cert',
              certPath('alice.pem'),
              '--key',
              certPath('alice.key'),
            ],
          ];
          const logIn = async (base: string, name: string, password: string) =>
            (await post(`${base}/v3/auth/authenticate`, { name, password })).token as string;

          await whileMigrating(args, async (migrate) => {
            await server.kill9();
            const nested = (op: object) => ({ request_txn: { success: [op] } });
            const key = btoa('twice');
            const success = [
              nested({ request_put: { key } }),
              nested({ request_delete_range: { key } }),
            ];
            await post(`${url}/v3/kv/txn`, { success }, await logIn(url, 'root', 'secret'));
            await server.restart();
            await migrate.waitForOutput(/revision 3, lag 0/);
            const refused = await post(
              `${server.url}/v3/kv/put`,
              { key },
              await logIn(server.url, 'root', 'secret'),
            );
            expect(refused.message).toContain('read-only while it is being migrated');
          });

          const [, lease = ''] = (await ctl('lease grant 600')).split(' ');
          for (const command of [
            'del gone',
            'put a 1',
            `put held 1 --lease ${lease}`,
            'compaction 6 --physical',
            'put a 2',
          ])
            await ctl(command);
          await whileMigrating(args, async (migrate) => {
            expect(migrate.printed()).toContain('a new snapshot is needed');
            for (const command of ['user add ann:pw', 'user grant-role ann root'])
              await ctl(command);
            const { code, output } = await quorate('migrate', ...args, '--finish');
            expect([code, output]).toEqual([
              0,
              expect.stringContaining('open for writes at revision 7; all 2 keys match'),
            ]);
            await migrate.waitForOutput(/was finished/);
          });

          const [original, copy] = await Promise.all(
            [url, server.url].map(async (base) => {
              const token = await logIn(base, 'ann', 'pw');
              const ID = BigInt(`0x${lease}`).toString();
              const { grantedTTL, keys } = await post(
                `${base}/v3/lease/timetolive`,
                { ID, keys: true },
                token,
              );
              const { kvs } = await post(`${base}/v3/kv/range`, allKeys, token);
              const { header } = await post(`${base}/v3/kv/put`, { key: btoa('next') }, token);
              return { grantedTTL, keys, kvs, revision: (header as { revision: string }).revision };
            }),
          );
          expect([copy, copy?.grantedTTL]).toEqual([original, '600']);
        },
        { tls },
      ),
    ));

  it.each(['false', 'true'])(
    '--abort deletes an unfinished copy and nothing else (OPEN_TENANTS=%s)',
    (OPEN_TENANTS) =>
      withServer(
        { members: 1, env: { API_TOKEN: 'operator-secret-of-this-test', OPEN_TENANTS } },
        (server) =>
          withEtcd(async (url) => {
            await etcdctl(url, 'put', 'a', '1');
            const target = [
              '--server',
              server.url,
              '--token',
              'operator-secret-of-this-test',
              '--tenant',
              'copy',
            ];
            const args = [...target, '--from', url];
            await whileMigrating(args, async (migrate) => {
              expect(await quorate('migrate', ...args, '--abort')).toEqual({
                code: 0,
                output: 'deleted the unfinished copy copy\n',
              });
              await migrate.waitForOutput(/was aborted by another command/);
            });
            await whileMigrating(args, async () => {
              expect((await quorate('migrate', ...args, '--finish')).code).toBe(0);
            });
            expect(await quorate('migrate', ...args, '--abort')).toMatchObject({ code: 3 });
            expect((await quorate('get', 'a', ...target)).output).toBe('1');
          }),
      ),
  );

  it('recognizes another Quorate before it replaces the tenant', () =>
    withServer(
      { members: 1, env: { API_TOKEN: 'secret', OPEN_DEFAULT: 'true' } },
      async ({ url }) => {
        const key = `${url}/t/acme/v1/kv/a`;
        await fetch(key, { method: 'PUT', body: 'kept' });
        const bridge = await startBridge(url);
        try {
          const target = ['--server', url, '--token', 'secret', '--tenant', 'acme', '--replace'];
          for (const from of [bridge.address, url])
            expect(await quorate('migrate', '--from', from, ...target)).toMatchObject({
              code: 3,
              output: expect.stringContaining('is a Quorate server'),
            });
        } finally {
          await bridge.stop();
        }
        expect(await (await fetch(key)).text()).toBe('kept');
      },
    ));

  it('takes an emptied tenant for empty', () =>
    withServer(
      { members: 1, env: { API_TOKEN: 'operator-secret-of-this-test' } },
      async (server) => {
        const target = ['--server', server.url, '--token', 'operator-secret-of-this-test'];
        await quorate('put', 'early', '1', ...target);
        expect((await quorate('tenants', 'empty', 'default', ...target)).code).toBe(0);
        await withEtcd(async (url) => {
          await etcdctl(url, 'put', 'a', 'from etcd');
          await whileMigrating([...target, '--from', url], async () => {
            expect((await quorate('get', 'a', ...target)).output).toContain('from etcd');
          });
        });
      },
    ));

  it('replaces default, migrates again after an abort, and opens the copy once etcd is lost', () =>
    withServer(
      { members: 1, env: { API_TOKEN: 'operator-secret-of-this-test' } },
      async (server) => {
        const target = ['--server', server.url, '--token', 'operator-secret-of-this-test'];
        const headers = { authorization: 'Bearer operator-secret-of-this-test' };
        const key = (name: string, init = {}) =>
          fetch(`${server.url}/v1/kv/${name}`, { headers, ...init });
        for (const body of ['1', '2', '3']) await key('early', { method: 'PUT', body });
        const hasV2 = /^3\.[45]\./.test(etcdVersion() ?? '');
        const args = await withEtcd(
          async (url) => {
            await etcdctl(url, 'put', 'a', '1');
            const args = [...target, '--from', url];
            expect(await quorate('migrate', ...args)).toMatchObject({
              code: 3,
              output: expect.stringMatching(/--replace.*from 4 to 2/),
            });
            await whileMigrating([...args, '--replace'], async (migrate) => {
              expect(migrate.printed()).toContain(
                "lowers the revision of default from 4 to etcd's 2",
              );
              expect(migrate.printed()).toContain('tenants undelete default default --replace');
              expect((await key('early')).status).toBe(404);
              expect((await quorate('migrate', ...target, '--abort')).code).toBe(0);
              await migrate.waitForOutput(/was aborted/);
            });
            if (hasV2) await fetch(`${url}/v2/keys/dir/old?value=1`, { method: 'PUT' });
            await whileMigrating(args, async () => {
              if (!hasV2) return;
              expect(await quorate('migrate', ...args, '--finish')).toMatchObject({
                code: 1,
                output: expect.stringContaining('v2 store'),
              });
            });
            return args;
          },
          { flags: hasV2 ? ['--enable-v2'] : [] },
        );
        expect(await quorate('migrate', ...args, '--finish', '--timeout', '1ms')).toMatchObject({
          code: 4,
          output: expect.stringMatching(/^etcd at .* is unavailable.*--finish --force/s),
        });
        const forced = await quorate(
          'migrate',
          ...target,
          '--finish',
          '--force',
          '--bump-revision',
          '100',
        );
        expect(forced).toMatchObject({
          code: 0,
          output: expect.stringContaining('at revision 102'),
        });
        expect(await (await key('a')).text()).toBe('1');
        expect((await key('b', { method: 'PUT', body: '2' })).ok).toBe(true);
        const undelete = ['tenants', 'undelete', 'default', 'default', '--replace'];
        expect(await quorate(...undelete, ...target)).toMatchObject({ code: 0 });
        expect(await (await key('early')).text()).toBe('3');
      },
    ));
});
