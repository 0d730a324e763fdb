import dns from 'node:dns';
import { connect } from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';
import { arePortsFree } from '../../../self-hosted/node/serving/free-port.ts';
import { freePort } from '../../support/free-port.ts';

it('a client that connects to one port while the next host is resolved does not block the check', async () => {
  const first = { host: '127.0.0.1', port: await freePort() };
  const { lookup } = dns;
  const slowLookup = (host: string, options: dns.LookupOptions, done: () => void) => {
    const resolve = () => lookup(first.host, options, done);
    if (host === first.host) return resolve();
    const client = connect(first).on('error', () => {});
    client.resume().on('close', resolve).write('GET / HTTP/1.1');
  };
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(slowLookup as typeof lookup);
  onTestFinished(() => spy.mockRestore());
  expect(await arePortsFree([first, { host: 'localhost', port: await freePort() }])).toBe(true);
  expect(spy.mock.calls.map(([host]) => host)).toContain('localhost');
});
