import { expect, it } from 'vitest';
import type { Address } from '../../cli/system/urls.ts';
import { checkOtherPorts } from '../../self-hosted/node/tenant-certificates.ts';

const closed = { openDefault: false, apiToken: 'secret' };
const open = { openDefault: true, apiToken: undefined };

const check = (settings: typeof closed | typeof open, httpOnly: Address | null, peerCa = 'nodes') =>
  checkOtherPorts(
    settings,
    { authorities: ['clients'] },
    { httpOnly, peers: { authorities: [peerCa] } },
  );

it.each([
  { host: '0.0.0.0', port: 1 },
  { host: '127.0.0.1', port: 1, isSecure: true },
])('refuses an HTTP-only port that would be open to customers: %o', (address) => {
  expect(() => check(open, address)).toThrow('set QUORATE_API_TOKEN');
  expect(check(closed, address)).toEqual([]);
});

it('warns if no operator can connect, or if peers and clients share a CA', () => {
  expect(check(open, { host: '127.0.0.1', port: 1 })).toEqual([]);
  expect(check(open, null)).toEqual([expect.stringContaining('API_TOKEN is not set')]);
  expect(check(closed, null, 'clients')).toEqual([expect.stringContaining('separate CA')]);
});
