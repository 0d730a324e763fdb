/** Nodes join and leave a running cluster, by etcd's procedures. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, vi } from 'vitest';
import { slotsPath } from '../../../self-hosted/common/nodes.ts';
import { nodeOptionsOf } from '../../../self-hosted/node/cluster-flags.ts';
import { type Cluster, readCluster } from '../../../self-hosted/node/serving/cluster-file.ts';
import { joinCluster } from '../../../self-hosted/node/serving/founding.ts';
import type { NodeOptions } from '../../../self-hosted/node/serving/node-options.ts';
import { nodesOf, sendWithProof } from '../../../self-hosted/node/serving/peer-http.ts';
import { optionsForNodes, withNodes } from '../../support/nodes.ts';
import { type Server, startServer, withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

interface Member {
  readonly ID: string;
  readonly name?: string;
  readonly peerURLs: readonly string[];
  readonly clientURLs?: readonly string[];
  readonly isLearner?: boolean;
}

interface Nodes {
  readonly redundant: boolean;
  readonly risk: string | null;
  readonly nodes: readonly {
    readonly name: string;
    readonly url: string;
    readonly state: string;
  }[];
}

interface Status {
  readonly members: readonly {
    readonly place: number;
    readonly born?: boolean;
    readonly role?: string;
  }[];
}

/** A busy machine may need this long to elect leaders. */
const longTimeout = 'timeout=60s';
/** Retries `work` until it succeeds, because it may fail during a leader change. */
const eventually = <T>(work: () => Promise<T>) =>
  vi.waitFor(work, { timeout: waits.recovery, interval: 250 });
/** For what needs the registry to move members. */
const afterJob = <T>(work: () => Promise<T>) =>
  vi.waitFor(work, { timeout: waits.job, interval: 250 });

const withAdmin = { API_TOKEN: 'secret', OPEN_DEFAULT: 'true' };

const tenants = ['', ...Array.from({ length: 6 }, (_, n) => `/t/customer-${n}`)];

async function callApi<T>(url: string, path: string, body?: object): Promise<T> {
  const headers = { 'grpc-timeout': '60S' };
  const init = body ? { method: 'POST', headers, body: JSON.stringify(body) } : {};
  const response = await fetch(url + path, init);
  const text = await response.text();
  if (!response.ok) throw new Error(`${path}: ${response.status} ${text}`);
  return JSON.parse(text) as T;
}

/** By default a member would return its own view, which may lack a change that was just acknowledged. */
async function membersAt({ url }: Server): Promise<Member[]> {
  const request = { linearizable: true };
  return (await callApi<{ members: Member[] }>(url, '/v3/cluster/member/list', request)).members;
}

/** Resolves when the default tenant has `size` started members, which are those with a name. */
const untilNamed = (at: Server, size: number) =>
  eventually(async () =>
    expect((await membersAt(at)).filter(({ name }) => name)).toHaveLength(size),
  );

/**
 * Sends the request of `etcdctl member add`, and starts a node with the variables that it would
 * print.
 */
async function addNode(at: Server, name: string, directory: string, env = {}): Promise<Server> {
  const url = (await optionsForNodes())[0]?.nodes[0]?.url ?? '';
  // The cluster refuses while a member seems unhealthy, and the response to an attempt may be lost.
  const members = await eventually(async () => {
    const known = await membersAt(at);
    if (known.some(({ peerURLs }) => peerURLs.includes(url))) return known;
    const body = { peerURLs: [url] };
    return (await callApi<{ members: Member[] }>(at.url, '/v3/cluster/member/add', body)).members;
  });
  const initialCluster = members
    .flatMap((member) =>
      member.peerURLs.map((peer) => `${peer === url ? name : member.name}=${peer}`),
    )
    .join();
  const flags = { name, initialCluster, initialAdvertisePeerUrls: url };
  // The cluster has a token of its own, which etcdctl does not print.
  const state = { initialClusterState: 'existing' };
  const options = nodeOptionsOf({ ...flags, ...state }) as NodeOptions;
  const dataDir = join(directory, name);
  // Naming the added URL is not enough to get the secret.
  const { nodes, self } = readCluster(at.dataDir) as Cluster;
  const statusWith = async (proof?: string) => {
    const body = JSON.stringify({ name, url, token: '', takesToken: true, proof });
    const peerUrl = nodes.find((node) => node.name === self)?.url;
    return (await fetch(`${peerUrl}/joining`, { method: 'POST', body })).status;
  };
  await eventually(async () => expect(await statusWith()).toBe(401));
  const guess = async (proof?: string) => ({ status: proof ? await statusWith('guess') : 401 });
  expect(await sendWithProof(options, guess)).toEqual({ status: 503 });
  const cluster = await joinCluster(options, dataDir, (line) => console.log(line));
  const node = { cluster, host: options.host, port: options.port };
  // The delay makes the other nodes try to reach its members before it serves.
  await sleep(2_000);
  return startServer({ dataDir, node, env });
}

/** Resolves when each tenant has exactly `size` members, all of them initialized voters. */
async function untilSpread({ url }: Server, size: number): Promise<void> {
  for (const tenant of tenants)
    await afterJob(async () => {
      const { members } = await callApi<Status>(url, `${tenant}/v1/status`);
      const voters = members.filter(({ born, role }) => born && role !== 'learner');
      expect([tenant, members.length, voters.length]).toEqual([tenant, size, size]);
    });
}

const nodesAt = ({ url }: Server) => callApi<Nodes>(url, '/v1/nodes');

/** Waits as an operator does before changing the next node. */
async function untilRedundant(at: Server): Promise<void> {
  await afterJob(async () => expect(await nodesAt(at)).toMatchObject({ redundant: true }));
}

async function fill({ url }: Server, value: string): Promise<void> {
  for (const tenant of tenants)
    expect(
      (await fetch(`${url}${tenant}/v1/kv/k?${longTimeout}`, { method: 'PUT', body: value })).ok,
    ).toBe(true);
}

async function expectEverywhere(servers: readonly Server[], value: string): Promise<void> {
  for (const { url } of servers)
    for (const tenant of tenants)
      expect(await (await fetch(`${url}${tenant}/v1/kv/k?${longTimeout}`)).text()).toBe(value);
}

/** After a node's death, waits until `at` has found each tenant's leader, so that writes have a known outcome. */
const untilServed = (at: Server, value: string) => expectEverywhere([at], value);

/** Creates a tenant through one node, and writes its name to it through another. */
async function createAndFill(creator: Server, writer: Server, name: string): Promise<void> {
  const put = (url: string, body: string, headers = {}) =>
    eventually(async () => {
      const response = await fetch(url, { method: 'PUT', body, headers });
      expect(response.ok, await response.text()).toBe(true);
    });
  await put(`${creator.url}/admin/tenants/${name}`, '{}', { authorization: 'Bearer secret' });
  await put(`${writer.url}/t/${name}/v1/kv/k`, name);
}

const untilReady = ({ url }: Server) =>
  eventually(async () => expect((await fetch(`${url}/readyz`)).status).toBe(200));

/** Runs `use` with a cluster. Nodes that it adds are stopped afterwards. */
async function withGrowableCluster(
  use: (
    servers: [Server, Server, Server],
    add: (at: Server, name: string) => Promise<Server>,
  ) => Promise<void>,
  fillFirst?: (dataDir: string) => Promise<void>,
  names?: readonly string[],
  env = {},
): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-joined-'));
  const added: Server[] = [];
  const add = async (at: Server, name: string) => {
    const server = await addNode(at, name, directory, env);
    added.push(server);
    return server;
  };
  try {
    const all = (servers: Server[]) => use(servers as [Server, Server, Server], add);
    await withNodes(all, fillFirst, env, names);
  } finally {
    await Promise.all(added.map((server) => server.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
}

async function removeNode(at: Server, name: string): Promise<void> {
  const lost = (await membersAt(at)).find((member) => member.name === name);
  // The response to an earlier attempt may have been lost.
  if (lost) await callApi(at.url, '/v3/cluster/member/remove', { ID: lost.ID });
}

it('a lost node is removed, and a new node replaces it in all tenants', {
  tags: 'long',
}, async () => {
  await withGrowableCluster(async ([first, second, third], add) => {
    await fill(first, 'old');
    await third.kill9();
    await afterJob(() => removeNode(first, 'c'));
    // Only a node that is expected gets the secret.
    const { nodes: known } = readCluster(first.dataDir) as Cluster;
    const unexpectedNode = { name: 'x', url: 'http://127.0.0.1:9', token: 'test' };
    const init = { method: 'POST', body: JSON.stringify(unexpectedNode) };
    const refused = await fetch(`${known[0]?.url}/joining`, init);
    expect([refused.status, await refused.json()]).toEqual([
      409,
      {
        detail: `the cluster does not expect a node at ${unexpectedNode.url}; run quorate nodes add first`,
      },
    ]);
    expect(await nodesAt(first)).toMatchObject({ redundant: false });
    const joined = await add(second, 'd');
    await untilRedundant(joined);
    expect((await membersAt(first)).some(({ isLearner }) => isLearner)).toBe(false);
    await untilReady(joined);
    await fill(joined, 'new');
    await expectEverywhere([first, second, joined], 'new');
    // A purge finds the copies on a node through this list.
    const { url, headers } = nodesOf(readCluster(joined.dataDir) as Cluster).at(-1) ?? {};
    const noted = await fetch(`${url}${slotsPath}default`, { headers: { ...headers } });
    expect(await noted.json()).toEqual([{ tenant: 'default', place: 1004, suffix: '' }]);
    // The cluster survives one more failure.
    await second.kill9();
    await untilServed(joined, 'new');
    await fill(joined, 'newer');
    await expectEverywhere([first, joined], 'newer');
    // A removed node cannot rejoin by itself.
    const { nodes } = readCluster(third.dataDir) as Cluster;
    const self = { name: 'c', host: '127.0.0.1', port: Number(new URL(nodes[2]?.url ?? '').port) };
    const options: NodeOptions = { ...self, nodes, token: 'test', secret: undefined, tls: null };
    const rejoin = () => joinCluster(options, third.dataDir, () => {});
    // It learns of its removal only if the first node responds within a second.
    await eventually(() => expect(rejoin()).rejects.toThrow('c was removed from the cluster'));
  });
});

it.for([0, 1, 2])(
  'lost node %i is replaced although `default` has never had a request',
  {
    tags: 'long',
  },
  async (at) => {
    const replace: Parameters<typeof withGrowableCluster>[0] = async (servers, add) => {
      const [first, second] = servers.toSpliced(at, 1) as [Server, Server];
      await createAndFill(first, second, 'acme');
      await untilRedundant(first);
      const { url: lostUrl } = (await nodesAt(first)).nodes[at] ?? {};
      await servers[at]?.kill9();
      const lost = await eventually(async () =>
        (await membersAt(first)).find(({ peerURLs }) => peerURLs[0] === lostUrl),
      );
      const request = { method: 'POST', body: JSON.stringify({ ID: lost?.ID }) };
      const headers = { authorization: 'unknown.1', 'grpc-timeout': '2S' };
      const refused = await fetch(`${first.url}/v3/cluster/member/remove`, { ...request, headers });
      expect(refused.ok).toBe(false);
      expect((await nodesAt(first)).nodes).toHaveLength(3);
      await afterJob(() => callApi(first.url, '/v3/cluster/member/remove', { ID: lost?.ID }));
      expect((await nodesAt(first)).nodes.map(({ url }) => url)).not.toContain(lostUrl);
      const joined = await add(second, 'd');
      await untilRedundant(joined);
      await untilNamed(joined, 3);
      expect(await (await fetch(`${joined.url}/t/acme/v1/kv/k?${longTimeout}`)).text()).toBe(
        'acme',
      );
    };
    await withGrowableCluster(replace, undefined, undefined, withAdmin);
  },
);

it("a node that has the only member of a standalone server's `default` is not removed while it is down", {
  tags: 'long',
}, async () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-converted-'));
  const servers: Server[] = [];
  try {
    await withServer({ dataDir: join(directory, 'a'), members: 1, env: withAdmin }, async (old) => {
      await fetch(`${old.url}/v1/kv/k`, { method: 'PUT', body: 'old' });
      const headers = { authorization: 'Bearer secret' };
      await eventually(async () => {
        const response = await fetch(`${old.url}/admin/tenants/default`, { headers });
        expect(await response.json()).toHaveProperty('usage');
      });
    });
    const starts = await Promise.all(
      (await optionsForNodes()).map(async (options) => {
        const dataDir = join(directory, options.name);
        const cluster = await joinCluster(options, dataDir, () => {});
        const node = { cluster, host: options.host, port: options.port };
        return async () => servers.push(await startServer({ dataDir, node, env: withAdmin }));
      }),
    );
    // The first node fails before it serves, so `default` has not begun to grow.
    for (const start of starts.slice(1)) await start();
    const [second] = servers as [Server];
    const response = await fetch(`${second.url}/v3/cluster/member/remove`, {
      method: 'POST',
      headers: { 'grpc-timeout': '10S' },
      body: JSON.stringify({ ID: '1' }),
    });
    expect(await response.text()).toContain('no leader');
    await starts[0]?.();
    await eventually(async () =>
      expect(await (await fetch(`${second.url}/v1/kv/k`)).text()).toBe('old'),
    );
  } finally {
    await Promise.all(servers.map((server) => server.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
});

it('a fourth node takes over from one that is removed while it serves', {
  tags: 'nightly',
}, async () => {
  await withGrowableCluster(async ([first, second, third], add) => {
    await fill(first, 'old');
    const joined = await add(first, 'd');
    // The default tenant grows with the cluster, as etcd does. The others keep their size.
    await untilNamed(first, 4);
    for (const tenant of tenants.slice(1))
      expect((await callApi<Status>(first.url, `${tenant}/v1/status`)).members).toHaveLength(3);
    await afterJob(() => removeNode(second, 'a'));
    await untilSpread(second, 3);
    await first.kill9();
    await untilServed(joined, 'old');
    await fill(joined, 'new');
    await expectEverywhere([second, third, joined], 'new');
    // A new tenant needs no node that has left.
    const url = `${third.url}/t/born-later/v1/kv/k?${longTimeout}`;
    expect((await fetch(url, { method: 'PUT', body: 'x' })).status).toBe(201);
  });
});

it('tenants are created while a node is down, and get a member on it when it returns', {
  tags: 'long',
}, async () => {
  await withGrowableCluster(
    async ([first, second, third]) => {
      await untilRedundant(first);
      await first.kill9();
      // Each of these names has its slot 1 on a different node.
      const names = ['new-a', 'new-b', 'new-c'];
      for (const name of names) await createAndFill(second, third, name);
      await afterJob(async () => {
        const refused = await fetch(`${second.url}/t/implicit/v1/kv/k`, {
          method: 'PUT',
          body: 'x',
        });
        expect(await refused.text()).toContain('node a is unreachable');
      });
      await first.restart();
      await untilRedundant(first);
      await second.kill9();
      for (const name of names)
        await eventually(async () =>
          expect(await (await fetch(`${first.url}/t/${name}/v1/kv/k`)).text()).toBe(name),
        );
    },
    undefined,
    undefined,
    withAdmin,
  );
});

it('removing a node is refused while a tenant would lose its quorum', {
  tags: 'nightly',
}, async () => {
  await withGrowableCluster(async ([first, second, third], add) => {
    await fill(first, 'kept');
    const joined = await add(first, 'd');
    await untilNamed(first, 4);
    await third.kill9();
    // The default tenant has four members, so it would keep its quorum. The others have three.
    await eventually(() => expect(removeNode(second, 'a')).rejects.toThrow('unhealthy cluster'));
    expect(await membersAt(second)).toHaveLength(4);
    await afterJob(() => removeNode(second, 'c'));
    await untilSpread(second, 3);
    await afterJob(() => removeNode(second, 'a'));
    await expectEverywhere([second, joined], 'kept');
  });
});

it.each([1, 3] as const)(
  'a standalone service with %i members grows to three nodes while it serves, and its first node can then leave',
  {
    tags: 'nightly',
  },
  async (members) => {
    const before = (dataDir: string) =>
      withServer({ dataDir, members }, (server) => fill(server, 'old'));
    await withGrowableCluster(
      async ([first], add) => {
        // Only the registry's members have been used since the start.
        await expectEverywhere([first], 'old');
        const second = await add(first, 'b');
        // As in etcd, the second member must be running before a third is added.
        await untilReady(second);
        const third = await add(first, 'c');
        for (const tenant of tenants)
          await eventually(async () => {
            const { members } = await callApi<Status>(first.url, `${tenant}/v1/status`);
            // A member takes a spare slot on its node (2002, 3002…) if the first one did not respond.
            const nodes = members.map(({ place }) => (place < 1000 ? 1 : place % 1000));
            expect(nodes.sort()).toEqual([1, 2, 3]);
          });
        await untilSpread(second, 3);
        // The tenant registry also needs members on the other nodes.
        await untilRedundant(second);
        await fill(second, 'new');
        await first.kill9();
        // A write that reached the killed node has an unknown outcome.
        await eventually(() => fill(third, 'newer'));
        await expectEverywhere([second, third], 'newer');
        // All founding slots were on the first node.
        await createAndFill(second, third, 'in-outage');
        await afterJob(() => removeNode(second, 'a'));
        expect((await membersAt(third)).length).toBe(2);
        const url = `${third.url}/t/born-later/v1/kv/k?${longTimeout}`;
        expect((await fetch(url, { method: 'PUT', body: 'x' })).status).toBe(201);
      },
      before,
      ['a'],
      withAdmin,
    );
  },
);

it('tenants with one member get three when a standalone service becomes three nodes', {
  tags: 'nightly',
}, async () => {
  const before = (dataDir: string) =>
    withServer({ dataDir, members: 1 }, (server) => fill(server, 'old'));
  await withGrowableCluster(async ([first, second, third]) => {
    await untilSpread(first, 3);
    await untilRedundant(first);
    await first.kill9();
    await untilServed(second, 'old');
    await fill(second, 'new');
    await expectEverywhere([second, third], 'new');
  }, before);
});

it('a replaced default tenant has a member on every node, and is found after its first node has left', {
  tags: 'nightly',
}, async () => {
  const admin = (at: Server, method: string, path: string, body?: object) =>
    fetch(`${at.url}/admin/tenants/default${path}`, {
      method,
      headers: { authorization: 'Bearer secret' },
      ...(body && { body: JSON.stringify(body) }),
    });
  await withGrowableCluster(
    async ([first], add) => {
      expect((await admin(first, 'DELETE', '?purge=1')).status).toBe(204);
      const second = await add(first, 'b');
      await untilReady(second);
      const third = await add(first, 'c');
      await untilRedundant(second);
      const { nodes } = await nodesAt(second);
      expect((await admin(second, 'PATCH', '', { size: 1 })).status).toBe(400);
      const replaced = await admin(second, 'POST', '/replace');
      const { id } = (await replaced.json()) as { id: string };
      expect(replaced.ok).toBe(true);
      await afterJob(async () => {
        const urls = (await membersAt(third)).flatMap(({ peerURLs }) => peerURLs);
        expect(urls).toEqual(expect.arrayContaining(nodes.map(({ url }) => url)));
      });
      await untilRedundant(second);
      expect((await nodesAt(second)).nodes).toEqual(nodes);
      // This node has all tombstones of the first `default`.
      const isFirst = ({ peerURLs }: Member) =>
        peerURLs.includes(readCluster(first.dataDir)?.nodes[0]?.url ?? '');
      await afterJob(async () => {
        const member = (await membersAt(second)).find(isFirst);
        if (member) await callApi(second.url, '/v3/cluster/member/remove', { ID: member.ID });
      });
      await first.kill9();
      await third.restart();
      await eventually(() => callApi(third.url, '/v3/kv/put', { key: 'aw==', value: 'dg==' }));
      expect(await callApi(third.url, '/v1/status')).toMatchObject({ tenant: id });
      expect(await (await fetch(`${second.url}/v1/kv/k?${longTimeout}`)).text()).toBe('v');
    },
    undefined,
    ['a'],
    withAdmin,
  );
});
