/** The requests with which the console raises the quota of a full tenant that has no registry record. */
import { afterEach, describe, expect, test } from 'vitest';
import { Fleet } from '../sim/fleet.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(restoreClock);

const mebibyte = 1_048_576;
const value = 'x'.repeat(300_000);

describe.each(['1', '3'])('with %s members', (MEMBERS) => {
  async function fullTenant(name: string) {
    const groups = { settings: { quotaBytes: mebibyte } };
    const fleet = new Fleet(1, { OPEN_TENANTS: 'true', MEMBERS }, { groups });
    fleet.reportsUsage = true;
    const send = (method: string, path: string, body?: unknown) =>
      fleet.world.settle(fleet.request(method, path, body));
    let key = 0;
    const write = async () => (await send('PUT', `/t/${name}/v1/kv/${key++}`, value))?.status;
    for (let writes = 0; writes < 4; writes++) await write();
    expect(await write()).toBe(507);
    await fleet.world.pass(600_000);
    return { send, write };
  }

  test('adopting a full implicit tenant with a larger quota makes it writable', {
    tags: 'long',
  }, async () => {
    const { send, write } = await fullTenant('acme');
    const path = '/admin/tenants/acme';
    const quota = { quota_bytes: 2 * mebibyte };
    const notFound = { status: 404, json: { code: 'tenant-not-found' } };
    expect(await send('GET', path)).toMatchObject(notFound);
    expect(await send('PATCH', path, quota)).toMatchObject(notFound);
    expect(await send('PUT', path, { adopt: true, ...quota })).toMatchObject({ status: 201 });
    expect(await write()).toBe(201);
  });

  test('patching the quota of a full default tenant makes it writable', {
    tags: 'long',
  }, async () => {
    const { send, write } = await fullTenant('default');
    const path = '/admin/tenants/default';
    const placeholder = { revision: 1, created_at: new Date(0).toISOString() };
    expect((await send('GET', path))?.json).toMatchObject(placeholder);
    const patched = await send('PATCH', path, { quota_bytes: 2 * mebibyte });
    expect(patched?.status).toBe(200);
    expect(await write()).toBe(201);
  });
});
