/** Only API_TOKEN can inject a fault, and only into a scratch tenant, which does not outlive its drill. */
import { beforeEach, describe, expect, test, vi } from 'vitest';
import type { Files } from '../../src/backup/files.ts';
import { folderOf, nameOf } from '../../src/backup/saved.ts';
import { jurisdictionOf } from '../../src/common/placement/jurisdiction.ts';
import {
  asScratchId,
  isScratchId,
  scratchLifetimeMs,
  scratchNameOf,
} from '../../src/common/protocol/drill.ts';
import { memberPaths } from '../../src/common/protocol/member.ts';
import { pageOfBackups } from '../../src/control/restore/unlisted.ts';
import { newDefaultId, newIdIn } from '../../src/control/tenants/names.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
let scratch: string;
/** The objects that have received a fault. */
let hit: string[];
const send: AdminClient = (...args) => fleet.client()(...args);

async function inject(name: string, authorization = 'Bearer secret', for_ms = 1_000) {
  const statuses = [];
  for (const fault of [{ action: 'abort' }, { action: 'cut-off', for_ms }]) {
    const path = `/admin/drills/${name}/actions`;
    statuses.push((await send('POST', path, { ...fault, member: 1 }, { authorization })).status);
  }
  return statuses;
}

describe.each(['false', 'true'])('with OPEN_TENANTS=%s', (open) => {
  beforeEach(async () => {
    beginIsolate();
    fleet = new ManualFleet({ MEMBERS: '1', OPEN_TENANTS: open, OPEN_DEFAULT: open });
    hit = [];
    const forward = fleet.fake.onOtherRequest;
    fleet.fake.onOtherRequest = (name, path, body) => {
      if (path !== memberPaths.drill) return forward(name, path, body);
      hit.push(name);
      return Promise.resolve(Response.json({}));
    };
    scratch = (await send('POST', '/admin/drills')).json.name;
  });

  test('a probe that reaches no limit in its longest time still returns its count', async () => {
    const forward = fleet.fake.onOtherRequest;
    fleet.fake.onOtherRequest = async (name, path, body) => {
      if (path === memberPaths.drill) await fleet.sleep(700);
      return forward(name, path, body);
    };
    const action = { action: 'subrequests', member: 1, for_ms: 30_000 };
    const response = send('POST', `/admin/drills/${scratch}/actions`, action);
    expect(await response).toMatchObject({ status: 200, json: { calls: hit.length } });
  });

  test('every other credential is refused', async () => {
    const tokenFrom = async (path: string, body: object) => {
      const { token } = (await send('POST', path, body)).json;
      expect(token).toEqual(expect.any(String));
      return `Bearer ${token}`;
    };
    const credentials = [
      '',
      'Bearer wrong',
      await tokenFrom('/admin/tokens', { name: 'a', scope: 'tenants:read' }),
      await tokenFrom('/admin/tokens', { name: 'b', scope: 'tenants:write' }),
      await tokenFrom('/v1/tokens', { name: 'c', scope: 'admin' }),
      await tokenFrom(`/t/${scratch}/v1/tokens`, { name: 'd', scope: 'admin' }),
    ];
    const auth = `/t/${scratch}/v3/auth`;
    const root = { name: 'root', password: 'password' };
    await send('POST', `${auth}/user/add`, root);
    await send('POST', `${auth}/user/grant`, { user: 'root', role: 'root' });
    await send('POST', `${auth}/enable`, {});
    credentials.push(
      await tokenFrom(`${auth}/authenticate`, root),
      `Basic ${btoa('root:password')}`,
    );
    for (const authorization of credentials) {
      const { status } = await send('POST', '/admin/drills', {}, { authorization });
      expect([401, 403]).toContain(status);
      expect(await inject(scratch, authorization)).toEqual([status, status]);
    }
    // A bridge may send API_TOKEN along with its client's certificate.
    for (const [subject, authorization] of [
      ['cn=root', ''],
      [`cn=root&ou=${scratch}`, 'Bearer secret'],
      [`user=root&ou=${scratch}`, 'Bearer secret'],
    ] as const) {
      const headers = { authorization, 'quorate-certificate': `secret=secret&${subject}` };
      const abort = { action: 'abort', member: 1 };
      const { status } = await send('POST', `/admin/drills/${scratch}/actions`, abort, headers);
      expect([401, 403]).toContain(status);
    }
    expect(hit).toEqual([]);
    expect(await inject(scratch)).toEqual([200, 200]);
    expect(hit).toHaveLength(2);
  });

  test('every other tenant is refused, even a copy or a successor of a scratch tenant', async () => {
    const lookalike = `quorate-drill-${'0'.repeat(19)}`;
    expect((await send('PUT', `/admin/tenants/${lookalike}`)).status).toBe(400);
    expect((await send('PUT', '/admin/tenants/acme')).status).toBe(201);
    const own = `/admin/tenants/${scratch}`;
    expect((await send('POST', `${own}/clone`, { as: 'copy' })).status).toBe(201);
    expect((await send('POST', `${own}/replace`)).status).toBe(200);
    for (const name of ['default', 'acme', 'unknown', 'copy', lookalike, scratch]) {
      expect([name, ...(await inject(name))]).toEqual([name, 403, 403]);
      expect((await send('DELETE', `/admin/drills/${name}`)).status).toBe(403);
      expect((await send('POST', `/admin/drills/${name}/restore`)).status).toBe(403);
    }
    expect(await inject('_system')).toEqual([400, 400]);
    expect(hit).toEqual([]);
  });

  test('an interrupted drill is purged, and no other tenant', async () => {
    await send('PUT', '/admin/tenants/acme');
    expect((await send('PUT', `/t/${scratch}/v1/kv/a`, 1)).status).toBe(201);
    fleet.skip(scratchLifetimeMs - 60_000);
    await fleet.runJobs();
    expect(await inject(scratch, undefined, 60_001)).toEqual([200, 400]);
    fleet.skip(120_000);
    await fleet.runJobs();
    expect(await inject(scratch)).toEqual([403, 403]);
    expect((await send('PUT', `/t/${scratch}/v1/kv/a`, 1)).status).toBe(404);
    expect(fleet.createdGroups().sort()).toEqual(['_system', 'acme']);
    expect((await send('GET', '/admin/jobs')).json.items).toEqual([]);
  });
});

test("a restore of the deployment ignores a drill's leftover backup", async () => {
  const id = asScratchId(newIdIn(null));
  const listed = ['acme', folderOf({ name: scratchNameOf(id), id })].map((folder) => ({
    name: nameOf(folder, { atMs: 0, revision: 1, since: null }),
    bytes: 1,
  }));
  const { backups } = await pageOfBackups({ list: async () => listed } as unknown as Files, '');
  expect(backups.map(({ name }) => name)).toEqual([listed[0]?.name]);
});

test('no other generated ID has the mark, and a scratch tenant keeps its jurisdiction', () => {
  const uuid = vi
    .spyOn(crypto, 'randomUUID')
    .mockReturnValue('d1110000-0000-4000-8000-000000000000');
  expect([newIdIn(null), newIdIn('eu'), newDefaultId()].filter(isScratchId)).toEqual([]);
  uuid.mockRestore();
  const id = asScratchId(newIdIn('eu'));
  expect([isScratchId(id), jurisdictionOf(id)]).toEqual([true, 'eu']);
});
