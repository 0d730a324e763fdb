import { expect, it } from 'vitest';
import { workerdConfig } from '../../../self-hosted/node/serving/workerd-config.ts';

it('binds only IP addresses as external services, because workerd would resolve a name just once', () => {
  const hosts = ['10.0.0.1', '10.0.0.2', '[fd00::3]', 'quorate-3', 'e.example.com'];
  const nodes = hosts.map((host, index) => ({ name: `n${index}`, url: `http://${host}:2380` }));
  const cluster = { id: '1', secret: 's', token: 't', self: 'n0', nodes, waitsFor: [] };
  const config = workerdConfig(
    {
      host: '127.0.0.1',
      port: 0,
      timeSocket: 't',
      objectsDirectory: 'o',
      notesDirectory: 'n',
      members: null,
      chaos: false,
      evictIdle: true,
      openDefault: true,
      hasApiToken: false,
      node: { cluster, host: '0.0.0.0', port: 2380 },
    },
    { date: '2026-01-01', flags: [] },
  );
  expect(config.match(/(?<="node-\d", external = \(address = ")[^"]+/g)).toEqual([
    '10.0.0.2:2380',
    '[fd00::3]:2380',
  ]);
  expect(config.match(/\b(NODE_\d|NETWORK)\b/g)).toEqual(['NODE_2', 'NODE_3', 'NETWORK']);
});
