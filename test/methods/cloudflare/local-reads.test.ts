import { expect, it, vi } from 'vitest';
import { waits } from '../../support/waits.ts';
import { deploy } from './deployment.ts';

const kv = '/t/acme/v1/kv/flag';
const eventually = { timeout: waits.recovery, interval: 100 };

it('serves current reads in Asia without leaving the region', { tags: 'long' }, async () => {
  const deployment = await deploy();
  const succeed = async (method: string, path: string, body?: unknown) => {
    const send = async () => {
      const { status, json } = await deployment.call(method, path, body);
      expect(status, `${method} ${path}: ${JSON.stringify(json)}`).toBeLessThan(300);
      return json as Record<string, string>;
    };
    return vi.waitFor(send, eventually);
  };
  await succeed('PUT', '/admin/tenants/acme', { regions: ['weur', 'eeur', 'enam'] });
  await succeed('PATCH', '/admin/tenants/acme', { replicas: ['apac'], local_reads: true });
  const move = async () => (await succeed('GET', '/admin/tenants/acme')).move;
  await expect.poll(move, { ...eventually, timeout: waits.job }).toBeUndefined();
  const { id, token = '' } = await succeed('POST', '/t/acme/v1/tokens', { scope: 'read' });
  await succeed('PUT', kv, '0');

  const readInAsia = async (query = '') => {
    const before = await deployment.callsFrom('apac');
    const response = await deployment.fetch('GET', kv + query, undefined, { from: 'apac', token });
    const text = await response.text();
    const after = await deployment.callsFrom('apac');
    const calls = { local: after.local - before.local, remote: after.remote - before.remote };
    return { status: response.status, text, calls };
  };
  /** A stalled process lets leases expire, so a read may take several attempts to be local. */
  const expectLocal = (text: string, query = '') =>
    expect
      .poll(() => readInAsia(query), eventually)
      .toEqual({ status: 200, text, calls: { local: 1, remote: 0 } });
  /** The first read that is not a transient failure. */
  const nextResult = async () => {
    for (;;) {
      const { status, text } = await readInAsia();
      if (status < 500) return { status, text };
    }
  };

  for (let value = 1; value <= 3; value++) {
    await expectLocal(String(value - 1));
    await succeed('PUT', kv, String(value));
    expect(await nextResult()).toEqual({ status: 200, text: String(value) });
  }
  await expectLocal('3', '?consistency=serializable&min_revision=2');
  await expectLocal('3');
  const revoke = async () => (await deployment.call('DELETE', `/t/acme/v1/tokens/${id}`)).status;
  await expect.poll(revoke, eventually).toBeOneOf([200, 204, 404]);
  expect((await nextResult()).status).toBe(401);
});
