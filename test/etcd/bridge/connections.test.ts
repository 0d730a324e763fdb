/** Tests which clients are admitted over TLS. */

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:tls';
import { afterAll, expect, it } from 'vitest';
import { tlsPolicyOf } from '../../../cli/system/tls-policy.ts';
import { Connections } from '../../../etcd/node/bridge/listener/connections.ts';
import { certPath } from '../../support/cert-path.ts';

const fileOf = (name: string) => readFileSync(certPath(name));
const pairOf = (name: string) => ({ cert: fileOf(`${name}.pem`), key: fileOf(`${name}.key`) });

const connections = new Connections(
  { http2: () => {}, http1: (socket) => socket.end('served'), refused: () => {} },
  {
    ...pairOf('server'),
    trustedCa: fileOf('intermediate.pem'),
    clientCertAuth: false,
    policy: tlsPolicyOf({}),
  },
  10,
  1_000,
);
const port = await connections.listen('127.0.0.1:0');

afterAll(() => connections.close());

async function responseTo(name: string): Promise<string> {
  const at = { port, host: '127.0.0.1', ca: fileOf('authority.pem') };
  const client = connect({ ...at, ...pairOf(name) });
  await once(client, 'secureConnect');
  client.write('GET / HTTP/1.1\r\n\r\n');
  let response = '';
  for await (const part of client) response += String(part);
  return response;
}

it('a trusted intermediate CA without its root admits its own clients and no others', async () => {
  expect(await responseTo('carol')).toBe('served');
  const [head = '', body = ''] = (await responseTo('alice')).split('\r\n\r\n');
  expect(head).toContain('403 Forbidden');
  expect(JSON.parse(body)).toMatchObject({
    code: 'permission-denied',
    outcome: 'not-applied',
    detail: expect.stringContaining('client certificate rejected'),
  });
});
