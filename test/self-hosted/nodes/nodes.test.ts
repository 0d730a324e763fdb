/**
 * A cluster of three nodes: the effects of a killed node, and how nodes authenticate their peers.
 */
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { misdirectedStatus, nodeHeaders } from '../../../self-hosted/common/nodes.ts';
import type { Cluster } from '../../../self-hosted/node/serving/cluster-file.ts';
import { memberPaths } from '../../../src/common/protocol/member.ts';
import { Gateway } from '../../support/gateway.ts';
import { membersInSync } from '../../support/members-in-sync.ts';
import { optionsForNodes, withNodes } from '../../support/nodes.ts';
import { Program } from '../../support/program.ts';
import { type Server, withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

/** Writes one key after another until `isOver`, and remembers which writes were acknowledged. */
class Writer {
  readonly acknowledged: string[] = [];
  readonly failures: string[] = [];
  private readonly gateway: Gateway;
  private readonly name: string;

  constructor(url: string, name: string) {
    this.gateway = new Gateway(url);
    this.name = name;
  }

  async run(isOver: () => boolean): Promise<void> {
    for (let n = 0; !isOver(); n += 1) {
      const key = `${this.name}/${n}`;
      const outcome = await this.gateway.put(key, key);
      if (outcome.acknowledged) this.acknowledged.push(key);
      else this.failures.push(outcome.reason);
    }
    this.gateway.close();
  }
}

async function keysAt({ url }: Server): Promise<Set<string>> {
  const gateway = new Gateway(url);
  const found = await gateway.range({ key: Buffer.of(0), end: Buffer.of(0) });
  gateway.close();
  return new Set(found.kvs.map(({ key }) => key.toString()));
}

async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await sleep(20);
}

it('killing the leader’s node loses no acknowledged write, and writes continue', async () => {
  await withNodes(async (servers) => {
    const warm = new Gateway((servers[0] as Server).url);
    expect(await warm.put('a', '1')).toMatchObject({ acknowledged: true });
    const members = await membersInSync(warm);
    warm.close();
    // Slots 1 to 3 of the default tenant are on nodes 1 to 3.
    const leader = servers[members.findIndex(({ role }) => role === 'leader')] as Server;
    const others = servers.filter((server) => server !== leader);
    let isOver = false;
    const writers = others.flatMap(({ url }, at) =>
      [1, 2].map((n) => new Writer(url, `${at}-${n}`)),
    );
    const acknowledged = () => writers.flatMap((writer) => writer.acknowledged);
    const running = writers.map((writer) => writer.run(() => isOver));
    await until(() => acknowledged().length >= 100);
    await leader.kill9();
    const before = acknowledged().length;
    await until(() => acknowledged().length >= before + 100);
    isOver = true;
    await Promise.all(running);
    for (const server of others) {
      const found = await keysAt(server);
      expect(acknowledged().filter((key) => !found.has(key))).toEqual([]);
    }
    await leader.restart();
    const found = await keysAt(leader);
    expect(acknowledged().filter((key) => !found.has(key))).toEqual([]);
  });
});

it('a write that begins after a node’s death has a known outcome', { tags: 'long' }, async () => {
  await withNodes(async (servers) => {
    const [first, second] = servers as [Server, Server, Server];
    const gateway = new Gateway(second.url);
    for (let n = 0; n < 5; n += 1)
      expect(await gateway.put(`k${n}`, 'x')).toMatchObject({ acknowledged: true });
    await first.kill9();
    await sleep(200);
    expect(await gateway.put('after', 'x')).toMatchObject({ acknowledged: true });
    gateway.close();
  });
});

it('an isolated node soon rejects requests that need a leader, and serves at once when its peers return', {
  tags: 'long',
}, async () => {
  await withNodes(async (servers) => {
    const [first, second, third] = servers as [Server, Server, Server];
    const request = (path: string, init?: RequestInit) => fetch(third.url + path, init);
    const put = () => request('/v1/kv/a', { method: 'PUT', body: '1' });
    const refusal = async (response: Promise<Response>) => (await response).json();
    const signal = (name: NodeJS.Signals) => {
      for (const { pid } of [first, second]) process.kill(pid, name);
    };
    expect((await put()).status).toBe(201);
    // The serializable read below needs the key at this node's own member.
    const gateway = new Gateway(third.url);
    await membersInSync(gateway);
    gateway.close();
    const watch = await request('/v3/watch', {
      method: 'POST',
      headers: { 'grpc-metadata-hasleader': 'true' },
      body: '{"create_request":{"key":"YQ=="}}',
    });
    signal('SIGSTOP');
    try {
      // The watch fails although no request has been sent since the pause.
      expect(await watch.text()).toContain('etcdserver: no leader');
      expect((await request('/v1/kv/a')).ok).toBe(false);
      const detail = expect.stringContaining(
        'all other nodes are unreachable; nothing was proposed',
      );
      const refused = { code: 'no-leader', outcome: 'not-applied', detail };
      expect(await refusal(request('/v1/kv/a'))).toMatchObject(refused);
      expect(await refusal(put())).toMatchObject(refused);
      expect(await (await request('/health')).text()).toContain('etcdserver: no leader');
      expect((await request('/v1/kv/a?consistency=serializable')).status).toBe(200);
    } finally {
      signal('SIGCONT');
    }
    expect((await request('/v1/kv/a')).status).toBe(200);
  });
});

it('three processes started with etcd’s flags or variables form one cluster', {
  tags: 'long',
}, async () => {
  const nodes = (await optionsForNodes())[0]?.nodes ?? [];
  const list = nodes.map(({ name, url }) => `${name}=${url}`);
  // The test never connects to these URLs.
  const advertised = nodes.map((_, at) => `http://127.0.0.1:${at + 1}`);
  const programs = nodes.map(({ name }, at) => {
    const clientUrl = advertised[at] ?? '';
    // The order of the list differs from node to node.
    const cluster = [...list.slice(at), ...list.slice(0, at)].join();
    if (at === 0) {
      const all = { ETCD_NAME: name, ETCD_INITIAL_CLUSTER: cluster };
      const env = { PORT: '0', ...all, ETCD_ADVERTISE_CLIENT_URLS: clientUrl };
      return Program.start('scripts/serve.ts', { env });
    }
    const args = ['--name', name, '--initial-cluster', cluster];
    args.push('--advertise-client-urls', clientUrl);
    return Program.start('scripts/serve.ts', { env: { PORT: '0' }, args });
  });
  try {
    const urls = await Promise.all(
      programs.map((item) => item.waitForOutput(/listening on (\S+)/)),
    );
    const gateways = urls.map((url) => new Gateway(url));
    for (const [at, gateway] of gateways.entries())
      expect(await gateway.put(`k${at}`, 'x')).toMatchObject({ acknowledged: true });
    for (const gateway of gateways)
      expect((await gateway.range({ key: 'k', end: 'l' })).kvs).toHaveLength(3);
    // `etcdctl endpoint status --cluster` shows each node's own member.
    const members = new Set<string>();
    for (const gateway of gateways) {
      const { text } = await gateway.send('POST', '/v3/maintenance/status', '{}');
      members.add(JSON.parse(text).header.member_id);
      const list = await gateway.send('POST', '/v3/cluster/member/list', '{}');
      const { members: all } = JSON.parse(list.text) as { members: { clientURLs: string[] }[] };
      expect(all.flatMap(({ clientURLs }) => clientURLs).sort()).toEqual(advertised);
      gateway.close();
    }
    expect(members.size).toBe(3);
    // A gRPC client of a tenant's bridge would reach `default` at the nodes' URLs.
    const viaBridge = { method: 'POST', headers: { 'quorate-client-url': 'http://bridge:1' } };
    const listed = await fetch(`${urls[0]}/t/acme/v3/cluster/member/list`, viaBridge);
    expect(await listed.text()).toContain('"clientURLs":["http://bridge:1"]');
    const checks = await Promise.all(urls.map((url) => fetch(`${url}/readyz/serving`)));
    const deployments = new Set(checks.map(({ headers }) => headers.get('quorate-deployment')));
    expect([...deployments]).toEqual([expect.stringMatching(/^\w+$/)]);
    expect(await Promise.all(programs.map((item) => item.stop('SIGTERM')))).toEqual([0, 0, 0]);
  } finally {
    await Promise.all(programs.map((item) => item.stop('SIGKILL')));
  }
});

it('nodes on one machine that name only their client URLs share no port for HTTP', {
  tags: 'long',
}, async () => {
  const nodes = (await optionsForNodes())[0]?.nodes ?? [];
  const cluster = nodes.map(({ name, url }) => `${name}=${url}`).join();
  const programs = nodes.map(({ name }) => {
    const args = ['--name', name, '--initial-cluster', cluster];
    args.push('--listen-client-urls', 'http://127.0.0.1:0');
    return Program.start('scripts/serve.ts', { env: { PORT: '' }, args });
  });
  try {
    const urls = await Promise.all(
      programs.map((item) => item.waitForOutput(/The HTTP-only port is (\S+)\n/)),
    );
    expect(new Set(urls).size).toBe(3);
    for (const url of urls) expect((await fetch(`${url}/version`)).status).toBe(200);
  } finally {
    await Promise.all(programs.map((item) => item.stop('SIGKILL')));
  }
});

it('a node that has lost its data restarts with cluster.json, and receives the data again', {
  tags: 'long',
}, async () => {
  await withNodes(async (servers) => {
    const [first, , third] = servers as [Server, Server, Server];
    const gateway = new Gateway(first.url);
    for (let n = 0; n < 20; n += 1)
      expect(await gateway.put(`k${n}`, 'x')).toMatchObject({ acknowledged: true });
    await third.kill9();
    rmSync(third.dataDir, { recursive: true });
    mkdirSync(third.dataDir);
    copyFileSync(join(first.dataDir, 'cluster.json'), join(third.dataDir, 'cluster.json'));
    await third.restart();
    for (const voters of [
      [1, 2],
      [1, 2, 3],
    ]) {
      const body = JSON.stringify({ voters });
      expect(await gateway.send('PUT', '/v1/members', body)).toMatchObject({ status: 200 });
    }
    // Each node responds for its own member.
    const hashAt = async ({ url }: Server) => {
      const response = await fetch(`${url}/v3/maintenance/hashkv`, { method: 'POST', body: '{}' });
      expect(response.status).toBe(200);
      return ((await response.json()) as { hash: number }).hash;
    };
    await membersInSync(gateway);
    expect(await hashAt(third)).toBe(await hashAt(first));
    gateway.close();
  });
});

/** Returns the boot number of each member in the data directory, by database file name. */
function bootsIn(dataDir: string): Map<string, number> {
  const directory = join(dataDir, 'objects', 'quorate-raft-node');
  const boots = new Map<string, number>();
  for (const name of readdirSync(directory).filter((item) => /^[0-9a-f]+\.sqlite$/.test(item))) {
    const database = new DatabaseSync(join(directory, name));
    const isMember = "SELECT name FROM sqlite_master WHERE name = 'raft_identity'";
    if (database.prepare(isMember).get())
      boots.set(name, Number(database.prepare('SELECT boot FROM raft_identity').get()?.boot));
    database.close();
  }
  return boots;
}

it('a standalone service becomes the first of three nodes, with all its tenants and leases', {
  tags: 'long',
}, async () => {
  const tenants = ['', ...Array.from({ length: 8 }, (_, n) => `/t/customer-${n}`)];
  const request = async (url: string, method = 'GET', body?: string) => {
    const response = await fetch(url, { method, ...(body && { body }) });
    return [response.status, await response.text()] as const;
  };
  let boots = new Map<string, number>();
  const fill = async (dataDir: string) => {
    await withServer({ dataDir }, async ({ url }) => {
      for (const tenant of tenants) {
        expect((await request(`${url}${tenant}/v1/kv/name`, 'PUT', `of ${tenant}`))[0]).toBe(201);
        const putLeased = async () => {
          await request(`${url}${tenant}/v3/lease/grant`, 'POST', '{"ID":7,"TTL":3}');
          await request(`${url}${tenant}/v3/kv/put`, 'POST', '{"key":"c2hvcnQ=","lease":7}');
          return (await request(`${url}${tenant}/v1/kv/short`))[0];
        };
        // The lease may expire during a stall.
        await expect.poll(putLeased, { timeout: waits.recovery }).toBe(200);
      }
    });
    boots = bootsIn(dataDir);
  };
  await withNodes(async (servers) => {
    // Lease alarms wake the members, and each node wakes only its own.
    await sleep(5_000);
    for (const tenant of tenants) {
      for (const { url } of servers)
        expect(await request(`${url}${tenant}/v1/kv/name`)).toEqual([200, `of ${tenant}`]);
      // A new leader renews all leases.
      const readLeased = async () => (await request(`${servers[0]?.url}${tenant}/v1/kv/short`))[0];
      await expect.poll(readLeased, { timeout: waits.recovery }).toBe(404);
    }
    await servers[0]?.kill9();
    await sleep(200);
    for (const tenant of tenants)
      expect((await request(`${servers[1]?.url}${tenant}/v1/kv/name`, 'PUT', 'new'))[0]).toBe(200);
    await Promise.all(servers.map((server) => server.kill9()));
    const now = servers.map(({ dataDir }) => bootsIn(dataDir));
    for (const [name, boot] of boots)
      expect(now.filter((item) => (item.get(name) ?? 0) > boot).length).toBeLessThanOrEqual(1);
    expect(boots.size).toBeGreaterThanOrEqual(3 * tenants.length);
  }, fill);
});

it('an unused cluster can tolerate the loss of a node, so `status --wait` returns', {
  tags: 'long',
}, async () => {
  await withNodes(async ([server]) => {
    const nodes = async () => (await fetch(`${server?.url}/v1/nodes`)).json();
    await expect
      .poll(nodes, { timeout: waits.recovery })
      .toMatchObject({ redundant: true, risk: null });
  });
});

it('the peer port rejects unauthenticated and misdirected requests', { tags: 'long' }, async () => {
  await withNodes(async ([server]) => {
    const { dataDir } = server as Server;
    const file = readFileSync(join(dataDir, 'cluster.json'), 'utf8');
    const { id, secret, nodes } = JSON.parse(file) as Cluster;
    const valid = { cluster: id, secret, node: '1', member: 'default/1' };
    const request = async (presented: Partial<typeof valid>) => {
      const headers = Object.entries(presented).map(([name, value]) => [
        nodeHeaders[name as keyof typeof nodeHeaders],
        value,
      ]);
      const path = new URL(memberPaths.status).pathname;
      const response = await fetch(`${nodes[0]?.url}${path}`, {
        headers: Object.fromEntries(headers),
      });
      return [response.status, await response.text()] as const;
    };
    expect(await request({})).toEqual([403, '']);
    expect(await request({ ...valid, secret: '' })).toEqual([403, '']);
    expect(await request({ ...valid, secret: `${secret}0` })).toEqual([403, '']);
    // These requests name another cluster, another node, or a slot on another node.
    for (const wrong of [{ cluster: '0' }, { node: '2' }, { member: 'default/2' }, { member: 'x' }])
      expect(await request({ ...valid, ...wrong })).toEqual([misdirectedStatus, '']);
    // The request reaches the member, which returns 404 because its routes use another host name.
    expect(await request(valid)).toEqual([404, 'no such path\n']);
  });
});
