/** One server, started with the flags of kubeadm's etcd manifest and those of a hardening guide. */

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type ConnectionOptions, connect } from 'node:tls';
import { Agent, fetch } from 'undici';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { certPath } from '../../support/cert-path.ts';
import { optionsForNodes } from '../../support/nodes.ts';
import { Program } from '../../support/program.ts';

const [ca, cert, key] = ['authority.pem', 'server.pem', 'server.key'].map((name) =>
  readFileSync(certPath(name)),
);
const dispatcher = new Agent({ connect: { ca, cert, key } });
const token = 'a-secret-of-the-operator';

let program: Program;
let urls: Record<'client' | 'peer' | 'metrics' | 'secureMetrics', string>;

beforeAll(async () => {
  const peer = `https://127.0.0.1:${(await optionsForNodes())[0]?.port}`;
  const args = [
    ...['--', '--peer-'].flatMap((prefix) => [
      `${prefix}cert-file=${certPath('server.pem')}`,
      `${prefix}key-file=${certPath('server.key')}`,
      `${prefix}trusted-ca-file=${certPath('authority.pem')}`,
      `${prefix}client-cert-auth=true`,
    ]),
    '--name=cp1',
    `--initial-cluster=cp1=${peer}`,
    `--initial-advertise-peer-urls=${peer}`,
    `--listen-peer-urls=${peer}`,
    '--advertise-client-urls=https://127.0.0.1:2379',
    '--listen-client-urls=https://127.0.0.1:0,https://127.0.0.1:0',
    '--listen-metrics-urls=http://127.0.0.1:0,https://127.0.0.1:0',
    '--snapshot-count=10000',
    // For etcd 3.6 and later.
    '--feature-gates=InitialCorruptCheck=true',
    '--watch-progress-notify-interval=5s',
    // For etcd 3.5.
    '--experimental-initial-corrupt-check=true',
    '--experimental-watch-progress-notify-interval=5s',
    // Not from kubeadm.
    '--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384',
    '--max-request-bytes=1000',
    '--log-format=json',
  ];
  program = Program.start('scripts/serve.ts', { env: { API_TOKEN: token }, args });
  const [metrics = '', secureMetrics = ''] = (
    await program.waitForOutput(/checks are at ([^"]+)/)
  ).split(',');
  urls = {
    client: await program.waitForOutput(/listening on ([^,]+)/),
    peer,
    metrics,
    secureMetrics,
  };
});

afterAll(async () => {
  await dispatcher.close();
  expect(await program.stop('SIGTERM')).toBe(0);
});

function send(method: string, path: string, body: string) {
  const headers = { authorization: `Bearer ${token}` };
  return fetch(urls.client + path, { method, body, headers, dispatcher });
}

it('limits the size of writes', async () => {
  expect((await send('PUT', '/v1/kv/a', 'x'.repeat(900))).status).toBe(201);
  const refused = await send('PUT', '/v1/kv/a', 'x'.repeat(1_100));
  expect([refused.status, await refused.text()]).toEqual([413, expect.stringContaining('1000')]);
  const put = JSON.stringify({ key: 'YQ==', value: btoa('x'.repeat(1_100)) });
  expect(await (await send('POST', '/v3/kv/put', put)).json()).toMatchObject({
    message: 'etcdserver: request is too large',
  });
});

it('serves metrics and the probes of every kubeadm version without a token, and nothing else', async () => {
  await send('PUT', '/v1/kv/b', 'x');
  const get = (path: string) => fetch(urls.metrics + path);
  const probes = ['/livez', '/readyz', '/health?exclude=NOSPACE&serializable=true', '/health'];
  for (const path of probes) expect([path, (await get(path)).status]).toEqual([path, 200]);
  expect(await (await get('/readyz?verbose')).text()).toContain('[+]linearizable_read ok');
  expect(await (await get('/metrics')).text()).toMatch(/^etcd_server_has_leader\S* 1$/m);
  for (const path of ['/v1/kv/b', '/t/other/metrics', '/metrics/x'])
    expect((await get(path)).status).toBe(404);
  expect((await fetch(`${urls.metrics}/metrics`, { method: 'POST' })).status).toBe(405);

  expect((await fetch(`${urls.secureMetrics}/livez`, { dispatcher })).status).toBe(200);
  const anonymous = new Agent({ connect: { ca } });
  await expect(fetch(`${urls.secureMetrics}/livez`, { dispatcher: anonymous })).rejects.toThrow();

  await send('POST', '/v3/maintenance/alarm', '{"action":"ACTIVATE","alarm":"CORRUPT"}');
  expect([(await get('/readyz')).status, (await get('/livez')).status]).toEqual([503, 200]);
});

it.each(['client', 'peer', 'secureMetrics'] as const)(
  'offers only the listed cipher suites on its %s URL',
  async (name) => {
    const negotiate = async (options: ConnectionOptions) => {
      const port = Number(new URL(urls[name]).port);
      const socket = connect({ host: '127.0.0.1', port, ca, cert, key, ...options });
      await once(socket, 'secureConnect');
      const agreed = `${socket.getProtocol()} ${socket.getCipher().name}`;
      socket.destroy();
      return agreed;
    };
    const maxVersion = 'TLSv1.2';
    expect(await negotiate({})).toMatch(/^TLSv1.3/);
    if (name !== 'peer')
      expect(await negotiate({ maxVersion })).toMatch(/^TLSv1.2 ECDHE-\w+-AES256-GCM-SHA384$/);
    await expect(negotiate({ maxVersion, ciphers: 'ECDHE+AES128' })).rejects.toThrow();
  },
);

it('logs every line as JSON', () => {
  const lines = program.printed().trim().split('\n');
  const levels = lines.map((line) => (JSON.parse(line) as { level: string }).level);
  expect(levels).toEqual(expect.arrayContaining(['info', 'warn']));
});
