import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { tlsPolicyOf } from '../../../cli/system/tls-policy.ts';
import { listenForPeers, post } from '../../../self-hosted/node/serving/peer-http.ts';
import { type Issued, issue } from '../../support/x509.ts';

it('a peer is trusted if any of several CAs with the same name has signed its certificate', async () => {
  const [signer, second, third] = [issue('CA'), issue('CA'), issue('CA')];
  const { cert: chain, key } = issue('node', signer);
  const tls = { chain, key, source: '', authorities: [signer.cert], policy: tlsPolicyOf({}) };
  let calls = 0;
  const server = await listenForPeers({ host: '127.0.0.1', port: 0, tls }, () => [
    200,
    { calls: ++calls },
  ]);
  onTestFinished(() => void server.close());
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const statusWith = async (...trusted: Issued[]) =>
    (await post(url, {}, { ...tls, authorities: trusted.map(({ cert }) => cert) })).resume()
      .statusCode;
  expect(await statusWith(second, third, signer)).toBe(200);
  expect(await statusWith(second, signer, third)).toBe(200);
  await expect(statusWith(second, third)).rejects.toThrow('its subject is CN=node');
  expect(calls).toBe(2);
});
