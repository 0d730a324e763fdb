/** Who may use a real `quorate serve` without a token. test/self-hosted/serving/access.test.ts has the table of decisions. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';
import { expect, it, onTestFinished } from 'vitest';
import { certPath } from '../../support/cert-path.ts';
import { Program } from '../../support/program.ts';

function serve(args: string[], env: Record<string, string> = {}): Program {
  const program = Program.start('scripts/serve.ts', { args, env });
  onTestFinished(async () => void (await program.stop('SIGTERM')));
  return program;
}

const bothPorts = (scheme = 'http') => [
  `--listen-client-urls=${scheme}://127.0.0.1:0`,
  '--listen-client-http-urls=http://127.0.0.1:0',
];
const urlsOf = (program: Program) =>
  Promise.all([
    program.waitForOutput(/listening on (\S+)/),
    program.waitForOutput(/The HTTP-only port is (\S+)\n/),
  ]);

/** Returns the status and the body. */
async function put(url: string, options: https.RequestOptions = {}): Promise<string> {
  const { request } = url.startsWith('https') ? https : http;
  const sent = request(`${url}/v1/kv/k?timeout=30s`, { method: 'PUT', ...options }).end('v');
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  return `${response.statusCode} ${(await response.toArray()).join('')}`;
}

it('a default server refuses other origins and other host names on both ports', async () => {
  const args = [...bothPorts(), '--advertise-client-urls=http://kv.internal:2379'];
  for (const url of await urlsOf(serve(args, { TENANT_HOST: 'kv.test' }))) {
    for (const host of ['localhost:1', 'kv.internal:2379', 'acme.kv.test'])
      expect(await put(url, { headers: { host } })).toMatch(/^20/);
    expect(await put(url, { headers: { host: 'other.example' } })).toMatch(/^403 .*OPEN_DEFAULT/);
    const headers = { origin: 'https://other.example' };
    expect(await put(url, { headers })).toMatch(/^403 .*CORS_ORIGINS/);
  }
});

it('QUORATE_API_TOKEN closes a server', async () => {
  for (const url of await urlsOf(serve(bothPorts(), { QUORATE_API_TOKEN: 'sesame' }))) {
    expect(await put(url)).toMatch(/^401/);
    const headers = { authorization: 'Bearer sesame', host: 'kv.example' };
    expect(await put(url, { headers })).toMatch(/^20/);
  }
});

it('an identity provider closes a server, but not its metrics port', async () => {
  const provider = { JWT_KEYS: '{"keys":[]}', JWT_ISSUER: 'i', JWT_AUDIENCE: 'a' };
  const program = serve([...bothPorts(), '--listen-metrics-urls=http://127.0.0.1:0'], provider);
  for (const url of await urlsOf(program)) expect(await put(url)).toMatch(/^401/);
  const metrics = await program.waitForOutput(/health checks are at (\S+)/);
  expect((await fetch(`${metrics}/metrics`)).status).toBe(200);
});

it('a client certificate needs no token, but the port without TLS does', async () => {
  const [ca, cert, key] = ['authority.pem', 'server.pem', 'server.key'].map(certPath);
  const tls = [`--trusted-ca-file=${ca}`, `--cert-file=${cert}`, `--key-file=${key}`];
  const [secure, plain] = await urlsOf(serve([...bothPorts('https'), ...tls]));
  const read = (name: string) => readFileSync(certPath(name));
  const client = { ca: read('authority.pem'), cert: read('alice.pem'), key: read('alice.key') };
  expect(await put(secure, client)).toMatch(/^20/);
  const headers = { origin: 'https://other.example' };
  expect(await put(secure, { ...client, headers })).toMatch(/^403/);
  expect(await put(plain)).toMatch(/^401/);
  expect(await put(plain, { headers: { 'quorate-scheme': 'https' } })).toMatch(/^401/);
});

it('a server on every address exits without a token', async () => {
  const program = serve([], { HOST: '0.0.0.0', PORT: '0', API_TOKEN: '' });
  await program.waitForOutput(/API_TOKEN is empty or not set/);
  expect(program.printed()).not.toContain('listening');
});

it('a server with an empty DATA_DIR exits instead of choosing a directory', async () => {
  const program = serve([], { PORT: '0', DATA_DIR: '' });
  await program.waitForOutput(/DATA_DIR is empty/);
  expect(program.printed()).not.toContain('listening');
});
