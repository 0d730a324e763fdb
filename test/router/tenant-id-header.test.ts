/** Revisions of different tenants are unrelated, so a client's session needs the ID of the tenant that has responded. */
import { expect, test } from 'vitest';
import { Fleet } from '../sim/fleet.ts';

test('a response names its tenant once that has replaced the first one', async () => {
  const fleet = new Fleet(1);
  const { world } = fleet;
  const idInResponse = async () => {
    const init = { method: 'PUT', headers: { authorization: 'Bearer secret' }, body: '1' };
    const response = await world.settle(
      fleet.stream(new Request('http://kv/t/acme/v1/kv/a', init)),
    );
    expect(response.ok).toBe(true);
    return response.headers.get('kv-tenant-id');
  };
  await world.settle(fleet.request('PUT', '/admin/tenants/acme', {}));
  expect(await idInResponse()).toBeNull();
  const replaced = await world.settle(
    fleet.request('POST', '/admin/tenants/acme/replace', { id: 'acme' }),
  );
  expect(await idInResponse()).toBe(replaced?.json.id);
});
