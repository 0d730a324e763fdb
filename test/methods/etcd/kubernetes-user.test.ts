/**
 * An API server that logs in with a certificate as a user who may only use one prefix, as Kamaji
 * runs its tenants. It turns on watch lists and consistent reads from its cache only if it may call
 * Status.
 */

import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { certPath } from '../../support/cert-path.ts';
import { ControlPlane, kubernetesVersion } from '../../support/kubernetes.ts';
import { Program } from '../../support/program.ts';

const version = kubernetesVersion();
if (version === null)
  console.log('No kube-apiserver on the PATH (conda-forge: kubernetes-server): nothing to run.');

const configMaps = '/api/v1/namespaces/shop/configmaps';

describe.skipIf(version === null)(`Kubernetes ${version} as a user who is not root`, () => {
  let quorate: Program;
  let plane: ControlPlane | undefined;

  beforeAll(async () => {
    const args = [
      '--listen-client-urls=https://127.0.0.1:0',
      '--listen-client-http-urls=http://127.0.0.1:0',
      `--cert-file=${certPath('server.pem')}`,
      `--key-file=${certPath('server.key')}`,
      `--trusted-ca-file=${certPath('authority.pem')}`,
      '--client-cert-auth',
    ];
    // The users are created through the port without TLS, which would otherwise need a token.
    quorate = Program.start('scripts/serve.ts', { args, env: { OPEN_DEFAULT: 'true' } });
    const http = await quorate.waitForOutput(/The HTTP-only port is (\S+)\n/);
    const perm = { permType: 'READWRITE', key: btoa('/alice/'), range_end: btoa('/alice0') };
    for (const [path, body] of [
      ['user/add', { name: 'root', password: 'secret' }],
      ['user/grant', { user: 'root', role: 'root' }],
      ['user/add', { name: 'alice', options: { no_password: true } }],
      ['role/add', { name: 'tenant' }],
      ['role/grant', { name: 'tenant', perm }],
      ['user/grant', { user: 'alice', role: 'tenant' }],
      ['enable', {}],
    ] as const) {
      const init = { method: 'POST', body: JSON.stringify(body) };
      expect([path, (await fetch(`${http}/v3/auth/${path}`, init)).status]).toEqual([path, 200]);
    }
    plane = await ControlPlane.start(
      await quorate.waitForOutput(/listening on (\S+)/),
      [],
      [
        ...['--etcd-prefix=/alice', '--etcd-compaction-interval=0'],
        `--etcd-cafile=${certPath('authority.pem')}`,
        `--etcd-certfile=${certPath('alice.pem')}`,
        `--etcd-keyfile=${certPath('alice.key')}`,
      ],
    );
    await plane.request('POST', '/api/v1/namespaces', { metadata: { name: 'shop' } });
    expect((await plane.request('POST', configMaps, { metadata: { name: 'a' } })).status).toBe(201);
  }, 240_000);

  afterAll(async () => {
    await plane?.stop();
    await quorate.stop('SIGTERM');
  });

  it('streams a list as a watch', async () => {
    const options =
      '&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true';
    const types: string[] = [];
    const signal = AbortSignal.timeout(30_000);
    for await (const { type } of plane?.watch(configMaps, '', signal, options) ?? [])
      if (types.push(type) === 2) break;
    expect(types).toEqual(['ADDED', 'BOOKMARK']);
  });

  it('serves a consistent list from its cache', async () => {
    const fromCache =
      /^apiserver_watch_cache_consistent_read_total\{fallback="false".*"configmaps",success="true"\} (\d+)$/m;
    const served = async () => Number(fromCache.exec((await plane?.metrics()) ?? '')?.[1] ?? 0);
    const before = await served();
    await plane?.request('POST', configMaps, { metadata: { name: 'b' } });
    expect((await plane?.request('GET', configMaps))?.body.items).toHaveLength(2);
    expect(await served()).toBeGreaterThan(before);
  });
});
