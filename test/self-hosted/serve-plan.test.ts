/** Which ports `quorate serve` opens for its flags. */
import { expect, it } from 'vitest';
import { planPorts } from '../../self-hosted/node/serve/plan.ts';

const [plain, secure] = ['http://127.0.0.1:1', 'https://127.0.0.1:1'];
const mutual = { listenClientUrls: secure, trustedCaFile: 'ca.pem' };
const defaultAddress = { host: '127.0.0.1', port: 2379 };

it.each([
  [{}, {}, true, [2379], 0, 'fixed'],
  [{ listenClientUrls: plain }, {}, true, [1], 0, 'fixed'],
  [{ listenClientUrls: plain }, {}, false, [1], 2379, 'ifFree'],
  [{ listenClientUrls: plain }, { PORT: '2379' }, false, [1], 2379, 'fixed'],
  [{ listenClientHttpUrls: plain }, {}, false, [], 1, 'fixed'],
  [mutual, {}, true, [1], 0, 'bridgeOnly'],
  [mutual, {}, false, [1], 2379, 'bridgeOnly'],
  [{ ...mutual, listenClientHttpUrls: 'http://127.0.0.1:2' }, {}, true, [1], 2, 'fixed'],
])('%o with %o, gRPC by default: %s', (flags, env, speaksGrpc, ...expected) => {
  const { clients, http, httpUse } = planPorts(flags, env, defaultAddress, speaksGrpc);
  expect([clients.map(({ port }) => port), http.port, httpUse]).toEqual(expected);
});

it('refuses client URLs with and without TLS', () => {
  const flags = { listenClientUrls: `${plain},${secure}` };
  expect(() => planPorts(flags, {}, defaultAddress, true)).toThrow('cannot mix');
});
