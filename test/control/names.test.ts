// @module-tag long
/** A name that passes from one group to another, while routers still have the old ID. */

import { fromJson, toBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { rpcs } from '../../src/common/etcd/rpcs.ts';
import { BatchRequestSchema } from '../../src/common/gen/batch_pb.js';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { checkFounding } from '../../src/control/restore/founding.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { routes } from '../../src/router/rest/table.ts';
import { sampleOf } from '../router/support/route-samples.ts';
import { Bucket, Deployment, minute } from '../sim/disaster.ts';
import { Acme } from '../sim/fleet-members.ts';
import { beginIsolate } from '../support/isolate.ts';
import { key, listOf, Nodes, path } from './cluster.ts';

beforeEach(() => void vi.spyOn(console, 'error').mockImplementation(() => {}));

const headers = { authorization: 'Bearer secret' };
const open = { OPEN_TENANTS: 'true' };
const deploy = (vars: Partial<RouterEnv> = {}) =>
  new Deployment(new Bucket(), { BACKUP_EVERY: '', ...vars });

/** Returns the tenant's ID and token, and a router that has cached the ID. */
async function createOld(site: Deployment, spec = {}) {
  const { id } = await site.must('PUT', path, spec);
  const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'write' });
  const router = new Isolate();
  enterIsolate(router);
  await site.must('PUT', key, 'old');
  beginIsolate();
  return { id, token, router };
}

async function expectOneHistory(site: Deployment, staleRouter: Isolate): Promise<void> {
  await site.must('PUT', key, 'new');
  enterIsolate(staleRouter);
  expect((await site.call('GET', key)).status).toBe(503);
  expect(await site.must('GET', key)).toBe('new');
}

async function interruptAfterFence(site: Deployment): Promise<void> {
  void site.request('POST', `${path}/replace`, {});
  while (!site.group('acme').status(1).isDeleted) await site.world.pass(1);
  site.crashRouterAfter(0);
  await site.world.pass(10_000);
  // This starts the next router.
  await site.must('GET', '/version');
}

async function upload(site: Deployment, from: string) {
  const saved = await site.world.settle(site.fetch(`/t/${from}/v1/snapshot`, { headers }));
  const init = { method: 'POST', headers, body: saved?.body ?? null };
  return site.world.settle(site.fetch('/t/acme/v1/restore', init));
}

describe('rule 19: a name has at most one open group', () => {
  const create = (site: Deployment) => site.call('PUT', path, {});
  const ways = {
    creation: create,
    clone: (site: Deployment) => site.call('POST', '/admin/tenants/source/clone', { as: 'acme' }),
    undeletion: (site: Deployment) => site.call('POST', `${path}/undelete`, { id: 'acme' }),
    restore: (site: Deployment) => upload(site, 'source'),
  };

  it.each(Object.entries(ways))('the %s waits for the deleted group', async (_, take) => {
    const site = deploy();
    await site.must('PUT', '/admin/tenants/source', {});
    await create(site);
    await site.must('DELETE', path);
    const { id, router } = await createOld(site);
    site.group(id).refuse = () => true;
    expect((await site.call('DELETE', path)).status).toBe(202);
    expect((await take(site))?.status).toBe(503);
    expect((await site.call('GET', path)).status).toBe(404);
    site.group(id).refuse = () => false;
    expect((await take(site))?.status).toBeOneOf([200, 201]);
    await expectOneHistory(site, router);
  });

  it('a restore of the deployment waits too', { tags: 'long' }, async () => {
    const lost = new Deployment(new Bucket());
    await createOld(lost);
    await lost.backUp();
    const site = new Deployment(lost.bucket, {}, lost);
    await create(site);
    await site.must('DELETE', `${path}?purge=1`);
    const { id, router } = await createOld(site);
    site.group(id).refuse = () => true;
    await site.must('DELETE', path);
    expect(JSON.stringify(await site.restore({ revive: ['acme'] }))).toContain(
      'the name acme is not free yet',
    );
    expect((await site.call('DELETE', '/admin/restore')).status).toBe(503);
    site.group(id).refuse = () => false;
    await site.restore();
    await expectOneHistory(site, router);
  });

  it.each(['', '?purge=1'])(
    'neither time nor tokens bridge the two (DELETE%s)',
    { tags: 'long' },
    async (query) => {
      const site = deploy(open);
      const old = await createOld(site, { size: 3 });
      site.group('acme').refuse = () => true;
      await site.must('DELETE', path + query);
      await site.world.pass(60 * minute);
      expect((await create(site)).json).toMatchObject({
        code: 'not-ready',
        retryable: true,
        outcome: 'not-applied',
        detail: expect.stringContaining('?purge=1&id=acme'),
      });
      site.group('acme').refuse = () => false;
      expect((await create(site)).status).toBe(201);
      await expectOneHistory(site, old.router);
      const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'read' });
      for (const target of [key, '/v1/kv/k']) {
        beginIsolate();
        expect(await site.must('GET', target, undefined, token)).toBe('new');
        expect((await site.call('GET', target, undefined, old.token)).status).toBeOneOf([401, 404]);
      }
    },
  );

  it("an undeleted tenant's token works at a router that has cached a later ID", async () => {
    const site = deploy();
    const first = await createOld(site);
    await site.must('DELETE', path);
    const second = await createOld(site);
    await site.must('POST', `${path}/undelete`, { id: first.id, replace: true });
    enterIsolate(second.router);
    expect((await site.call('PUT', key, 'new', first.token)).status).toBe(200);
    expect((await site.call('GET', key, undefined, second.token)).status).toBe(401);
  });

  it('the router crashes at any point of the deletion', { tags: 'long' }, async () => {
    for (let calls = 1; ; calls++) {
      const site = deploy(open);
      const { router } = await createOld(site);
      site.crashRouterAfter(calls);
      if (await site.world.settle(site.fetch(path, { method: 'DELETE', headers }, 3_000))) {
        expect(calls).toBeGreaterThan(3);
        return;
      }
      await site.call('DELETE', path);
      expect((await create(site)).status).toBe(201);
      await expectOneHistory(site, router);
    }
  });

  it('a purge frees the name without its last member, whose read lease has ended', async () => {
    const site = deploy();
    const { router } = await createOld(site, { size: 3, local_reads: true });
    site.group('acme').refuse = ({ from, to }) => from === 3 || to === 3;
    expect((await site.call('DELETE', `${path}?purge=1`)).status).toBe(202);
    expect((await create(site)).status).toBe(201);
    site.group('acme').refuse = () => false;
    await expectOneHistory(site, router);
  });

  it('a deletion closes a group whose settings are newer than its record', async () => {
    const acme = await Acme.create({ size: 1 });
    await acme.patch({ requests_per_second: 100 });
    await acme.rewrite('tenants/acme', (stored) => ({ ...stored, revision: 1 }));
    expect((await acme.request('DELETE', path))?.status).toBe(200);
    expect(acme.group.status(1).isDeleted).toBe(true);
  });

  it('a group without a quorum is fenced by a purge', async () => {
    const site = deploy();
    const { router } = await createOld(site, { size: 3 });
    for (const slot of [2, 3]) site.group('acme').wipe(slot);
    await site.must('DELETE', path);
    expect((await create(site)).status).toBe(503);
    expect((await site.call('DELETE', `${path}?purge=1&id=acme`)).status).toBe(204);
    expect((await create(site)).status).toBe(201);
    await expectOneHistory(site, router);
  });

  it('a lost node has to be replaced first', async () => {
    const nodes = new Nodes(listOf(3), open);
    await nodes.call('PUT', path, { size: 1 });
    const node = nodes.nodeOf('acme', 1);
    nodes.setDown(node);
    expect((await nodes.call('DELETE', `${path}?purge=1`))?.status).toBe(202);
    expect((await nodes.call('PUT', path))?.json.detail).toContain('replace their nodes');
    await nodes.replace(node);
    expect((await nodes.call('DELETE', `${path}?purge=1&id=acme`))?.status).toBe(204);
    expect((await nodes.call('PUT', path))?.status).toBe(201);
  });

  it.each(['', '?purge=1'])('no implicit tenant takes a retired name (DELETE%s)', async (query) => {
    const site = deploy(open);
    const isRefused = async (id: string) => {
      const env = site.envOf(site.group('_system').instance(1));
      return (await site.world.settle(checkFounding(env, id as TenantId, 0))) === 'gone';
    };
    await create(site);
    expect([await isRefused('acme'), await isRefused('other')]).toEqual([false, false]);
    await site.must('DELETE', path + query);
    expect(await isRefused('acme')).toBe(true);
  });
});

describe('rule 19: recovery from a member that missed the closing of its group', () => {
  async function cutOffMember3() {
    const site = deploy();
    const { router } = await createOld(site, { size: 3 });
    await site.world.pass(1_000);
    const group = site.group('acme');
    group.refuse = ({ from, to }) => from === 3 || to === 3;
    const recover = async (lost = [1, 2]) => {
      for (const slot of lost) group.wipe(slot);
      group.refuse = ({ from, to }) => from > 0 && !lost.includes(from) && !lost.includes(to);
      enterIsolate(router);
      const body = { place: 3, group: group.status(3).groupId };
      return site.call('POST', '/t/acme/v1/recover', body);
    };
    return { site, group, recover };
  }

  it.each(['', '?purge=1'])('is refused after DELETE%s', async (query) => {
    const { site, recover } = await cutOffMember3();
    await site.must('DELETE', path + query);
    await site.must('PUT', path, {});
    await site.must('PUT', key, 'new');
    const { status } = await recover();
    expect([status, await site.must('GET', key)]).toEqual([503, 'new']);
  });

  it('is refused after a replacement, even if only another member knows of it', async () => {
    const { site, group, recover } = await cutOffMember3();
    await site.must('POST', `${path}/replace`, {});
    site.group('_system').refuse = () => true;
    expect((await recover([2])).status).toBe(503);
    expect(group.status(3).voters).toEqual([1, 2, 3]);
  });

  it('makes an unfinished replacement repeat its fence', async () => {
    const { site, group, recover } = await cutOffMember3();
    await interruptAfterFence(site);
    const version = () => site.newestOf('_system')?.newest([Buffer.from('tenants/acme')])[0];
    const before = version();
    expect((await recover()).status).toBe(200);
    expect(version()).not.toEqual(before);
    await site.world.pass(10 * minute);
    expect((await site.must('GET', path)).id).not.toBe('acme');
    expect(group.status(3).isDeleted).toBe(true);
  });

  it('still works for an open group while the registry is unavailable', async () => {
    const { site, recover } = await cutOffMember3();
    site.group('_system').refuse = () => true;
    expect((await recover()).json.warning).toContain('make sure that acme was not deleted');
    expect(await site.must('GET', key)).toBe('old');
  });
});

describe('rule 19: recovery from a closed member whose tenant has the name', () => {
  type Step = (site: Deployment, loseQuorum: () => Promise<void>) => Promise<void>;
  const undelete = (site: Deployment) => site.must('POST', `${path}/undelete`, { id: 'acme' });
  const histories: Record<string, Step> = {
    async 'a canceled replacement'(site, loseQuorum) {
      await interruptAfterFence(site);
      await loseQuorum();
      await site.world.pass(40 * minute);
    },
    async 'an undeletion without a quorum'(site, loseQuorum) {
      await site.must('DELETE', path);
      await loseQuorum();
      await undelete(site);
    },
    async 'an undeletion that the member missed'(site, loseQuorum) {
      await site.must('DELETE', path);
      await site.world.pass(1_000);
      site.group('acme').refuse = ({ from, to }) => from === 3 || to === 3;
      await undelete(site);
      await loseQuorum();
    },
  };

  it.each(Object.entries(histories))('reopens the tenant after %s', async (_, history) => {
    const site = deploy();
    await createOld(site, { size: 3 });
    const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'admin' });
    const group = site.group('acme');
    await history(site, async () => {
      await site.world.pass(1_000);
      for (const slot of [1, 2]) group.wipe(slot);
      group.refuse = () => false;
    });
    const { members } = (await site.call('GET', '/t/acme/v1/status')).json;
    expect(members.at(-1)).toMatchObject({ place: 3, isDeleted: true });
    const body = { place: 3, group: members.at(-1).groupId };
    expect((await site.call('POST', '/v1/recover', body, token)).status).toBe(403);
    expect(await site.must('POST', '/t/acme/v1/recover', body)).not.toHaveProperty('warning');
    await site.world.pass(1_000);
    expect(await site.must('GET', key)).toBe('old');
  });
});

describe('rule 19: a group that survives the loss of the registry', { tags: 'long' }, () => {
  /** The tenant's settings are newer than the backup. */
  async function loseRegistry(id: string, isReplacedLater = false) {
    const site = new Deployment(new Bucket());
    await site.must('PUT', path, {});
    if (id === 'generated') await site.must('POST', `${path}/replace`, {});
    let old = await createOld(site);
    await site.backUp();
    if (isReplacedLater) {
      await site.must('POST', `${path}/replace`, {});
      old = await createOld(site);
    }
    for (const rate of [100, 200]) await site.must('PATCH', path, { requests_per_second: rate });
    site.group('_system').wipe(1);
    beginIsolate();
    return { site, ...old };
  }

  it.each(['first', 'generated'])('is closed by a restore that replaces it (%s ID)', async (id) => {
    const { site, token, router } = await loseRegistry(id);
    expect((await site.restore({ replace: true })).incomplete).toBe(false);
    await expectOneHistory(site, router);
    beginIsolate();
    expect(await site.must('GET', '/v1/kv/k', undefined, token)).toBe('new');
  });

  it.each([
    ['registered', 'first', { isPurged: false, replace: false }],
    ['registered', 'first', { isPurged: true, replace: true }],
    ['registered', 'generated', { isPurged: true, replace: false }],
    ['implicit', 'first', { isPurged: true, replace: false }],
    ['implicit', 'generated', { isPurged: false, replace: true }],
    ['default', 'first', { isPurged: true, replace: true }],
    ['default', 'generated', { isPurged: false, replace: false }],
  ])("is found behind the %s tenant's %s ID (%o)", async (kind, idKind, { isPurged, replace }) => {
    const name = kind === 'default' ? kind : 'acme';
    const [tenant, k] = [`/admin/tenants/${name}`, `/t/${name}/v1/kv/k`];
    const site = new Deployment(new Bucket(), kind === 'implicit' ? open : {});
    if (kind === 'registered') await site.must('PUT', tenant, {});
    await site.must('PUT', k, 'first');
    if (idKind === 'generated') await site.must('POST', `${tenant}/replace`, {});
    await site.must('PUT', k, 'saved');
    await site.world.pass(minute);
    await site.backUp();
    const { id, replaced } = await site.must('POST', `${tenant}/replace`, {});
    if (isPurged) await site.must('DELETE', `${tenant}?purge=1&id=${replaced.id}`);
    await site.must('PUT', k, 'later');
    site.group('_system').wipe(1);
    beginIsolate();
    await site.restore({ replace });
    beginIsolate();
    await site.call('GET', k);
    expect(await site.must('GET', k)).toBe(replace ? 'saved' : 'later');
    expect(site.group(id).status(1).isDeleted ?? false).toBe(replace);
    expect((await site.must('GET', tenant)).id === id).toBe(!replace);
  });

  it.each(['default', 'acme'])('is replaced although %s looks unregistered', async (name) => {
    const [tenant, k] = [`/admin/tenants/${name}`, `/t/${name}/v1/kv/k`];
    const site = new Deployment(new Bucket(), open);
    await site.must('PUT', k, 'saved');
    await site.world.pass(minute);
    await site.backUp();
    if (name !== 'default') await site.must('PUT', tenant, { adopt: true });
    for (const rate of [100, 200]) await site.must('PATCH', tenant, { requests_per_second: rate });
    await site.must('PUT', k, 'later');
    site.group('_system').wipe(1);
    beginIsolate();
    expect((await site.restore({ replace: true })).incomplete).toBe(false);
    expect(site.group(name).status(1).isDeleted).toBe(true);
    beginIsolate();
    await site.call('GET', k);
    expect(await site.must('GET', k)).toBe('saved');
  });

  it.each([false, true])('is not skipped while unreachable (successor: %s)', async (isLater) => {
    const { site, id, router } = await loseRegistry('generated', isLater);
    site.group(id).refuse = () => true;
    expect((await site.restore({ replace: true })).incomplete).toBe(true);
    site.group(id).refuse = () => false;
    await site.restore({ replace: true });
    await expectOneHistory(site, router);
  });

  it.each(['first', 'generated'])('keeps its name until it is deleted (%s ID)', async (kind) => {
    const { site, id, router } = await loseRegistry(kind);
    await site.restore();
    expect((await site.must('PUT', path, { adopt: kind === 'first' })).id).toBe(id);
    expect((await site.call('DELETE', path)).status).toBe(200);
    await site.must('PUT', path, {});
    await expectOneHistory(site, router);
  });
});

describe('rule 16: a replacement is not a deletion', () => {
  const requestsWith = (site: Deployment, token: string) => [
    site.request('GET', '/v1/kv/k', undefined, token),
    site.request('POST', '/v3/kv/range', { key: 'aw==' }, token),
    site.request('POST', '/v3/auth/authenticate', { name: 'token', password: token }, ''),
  ];

  it('token clients get 503 while it is in progress', async () => {
    const site = deploy();
    const { token, router } = await createOld(site);
    enterIsolate(router);
    let isDone = false;
    const replacing = site.request('POST', `${path}/replace`, {}).finally(() => {
      isDone = true;
    });
    const polls = [];
    for (; !isDone; await site.world.pass(2)) polls.push(...requestsWith(site, token));
    expect((await replacing)?.status).toBe(200);
    const statuses = (await site.world.settle(Promise.all(polls))).map((poll) => poll?.status);
    expect(statuses).toContain(503);
    expect(statuses).not.toContain(404);
  });

  it('so do the calls in a batch, if the replacement is interrupted after the fence', async () => {
    const site = deploy();
    const { token } = await createOld(site);
    const batch = fromJson(BatchRequestSchema, { calls: [{ rpc: 'kv/range', request: 'CgFr' }] });
    const init = {
      method: 'POST',
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/protobuf' },
      body: toBinary(BatchRequestSchema, batch),
    };
    await interruptAfterFence(site);
    const response = await site.world.settle(site.fetch('/v3/batch', init));
    expect(new TextDecoder().decode(response?.body)).toContain('etcdserver: no leader');
    const responses = await site.world.settle(Promise.all(requestsWith(site, token)));
    expect(responses.map((single) => single?.status)).toEqual([503, 503, 503]);
  });

  it.each(['token', 'name'])(
    'no route reports a deletion to a client with a %s',
    { tags: 'long' },
    async (kind) => {
      const site = deploy();
      await createOld(site);
      const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'admin' });
      const [base, secret] = kind === 'token' ? ['', token] : ['/t/acme', 'secret'];
      await interruptAfterFence(site);
      const k = { key: 'aw==' };
      const body = JSON.stringify({ ...k, name: 'aw==', ID: 7, leader: k, create_request: k });
      const samples = [
        ...routes.map((route) => ({ method: route.method, ...sampleOf(route) })),
        ...rpcs.map((rpc) => ({ method: 'POST', path: `/v3/${rpc.path}`, body, headers: {} })),
      ];
      const wrong = [];
      for (const { path: target, ...init } of samples) {
        beginIsolate();
        const sent = { ...init, headers: { ...init.headers, authorization: `Bearer ${secret}` } };
        const response = await site.world.settle(site.fetch(base + target, sent));
        const text = new TextDecoder().decode(response?.body);
        if (
          !response ||
          response.status === 500 ||
          /tenant was deleted|tenant-not-found/.test(text)
        )
          wrong.push(`${init.method} ${target}`);
      }
      expect(wrong).toEqual([]);
      for (const rpc of [
        'kv/compaction',
        'maintenance/alarm',
        'auth/status',
        'auth/authenticate',
      ]) {
        const request = { revision: 2, action: 'ACTIVATE', alarm: 'NOSPACE', name: 'root' };
        const { status } = await site.call('POST', `/t/acme/v3/${rpc}`, request);
        expect([rpc, status]).toEqual([rpc, 503]);
      }
      expect((await site.must('GET', path)).id).toBe('acme');
    },
  );

  it.each([
    ['POST', '/replace', 503],
    ['DELETE', '', 404],
  ])('waiting clients learn the difference (%s%s)', async (method, action, status) => {
    const site = deploy();
    const { token } = await createOld(site);
    const lock = { name: 'aw==' };
    await site.must('POST', '/v3/lock/lock', lock, token);
    const waiting = [
      site.request('POST', '/v3/lock/lock', lock, token),
      site.request('POST', '/v1/locks/k', { wait: 30 }, token),
      site.request('POST', '/v3/election/observe', { name: 'bA==' }, token),
    ];
    const init = { method: 'POST', headers, body: JSON.stringify(lock) };
    const observing = site.fetch('/t/acme/v3/election/observe', init);
    await site.world.pass(1_000);
    await site.must(method, path + action, action ? {} : undefined);
    const responses = await site.world.settle(Promise.all(waiting));
    expect(responses.map((response) => response?.status)).toEqual([status, status, status]);
    const lines = new TextDecoder().decode((await site.world.settle(observing))?.body);
    expect(lines).toContain(`"http_code":${status}`);
  });

  it.each(['', '?purge=1'])('they get 404 once the successor is deleted%s', async (query) => {
    const site = deploy();
    const { token } = await createOld(site);
    await site.must('POST', `${path}/replace`, {});
    await site.must('DELETE', path + query);
    const responses = await site.world.settle(Promise.all(requestsWith(site, token)));
    expect(responses.map((response) => response?.status)).toEqual([404, 404, 404]);
  });
});
