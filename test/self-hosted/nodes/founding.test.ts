// @module-tag long
/**
 * Bootstrapping a cluster: what its nodes agree on, which nodes are rejected, and invalid flags.
 */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type ClusterFlags, nodeOptionsOf } from '../../../self-hosted/node/cluster-flags.ts';
import {
  type Cluster,
  readCluster,
  saveCluster,
} from '../../../self-hosted/node/serving/cluster-file.ts';
import { joinCluster } from '../../../self-hosted/node/serving/founding.ts';
import type { NodeOptions } from '../../../self-hosted/node/serving/node-options.ts';
import { sendWithProof } from '../../../self-hosted/node/serving/peer-http.ts';
import { optionsForNodes } from '../../support/nodes.ts';
import { Program } from '../../support/program.ts';

let directory: string;
let [a, b, c] = [] as unknown as [NodeOptions, NodeOptions, NodeOptions];

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'quorate-founding-'));
  [a, b, c] = (await optionsForNodes()) as [NodeOptions, NodeOptions, NodeOptions];
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

const dataDirOf = ({ name }: Pick<NodeOptions, 'name'>) => join(directory, name);

function start(options: NodeOptions, logged: string[] = []): Promise<Cluster> {
  return joinCluster(options, dataDirOf(options), (line) => logged.push(line));
}

const shared = ({ id, secret, nodes }: Cluster) => ({ id, secret, nodes });

describe('a cluster', () => {
  it('is founded when all its nodes have connected, and each logs which nodes it waits for', async () => {
    const logged: string[] = [];
    let founded = 0;
    const early = [start(a, logged), start(b, logged)].map((item) =>
      item.then((cluster) => {
        founded += 1;
        return cluster;
      }),
    );
    while (!logged.some((line) => line.includes(`c (${c.nodes[2]?.url})`))) await sleep(20);
    expect(founded).toBe(0);
    const clusters = await Promise.all([...early, start(c)]);
    expect(new Set(clusters.map((item) => JSON.stringify(shared(item)))).size).toBe(1);
    expect(clusters[0]?.secret).toMatch(/^[0-9a-f]{64}$/);
    // Later starts contact no other node.
    expect(await start(b)).toEqual(clusters[1]);
  });

  it('has one secret, even if its founder stopped after sending it to only some nodes', async () => {
    const all = await Promise.all([start(a), start(b), start(c)]);
    saveCluster(dataDirOf(a), { ...(all[0] as Cluster), waitsFor: ['c'] });
    rmSync(dataDirOf(c), { recursive: true });
    const again = await Promise.all([start(a), start(c)]);
    expect(again.map(shared)).toEqual([all[1], all[1]].map((item) => shared(item as Cluster)));
  });

  it('gives its secret to each name once, and never to a node of another cluster', async () => {
    const founding = start(a);
    const joining = start(b);
    while (!existsSync(join(dataDirOf(b), 'cluster.json'))) await sleep(20);
    while (readCluster(dataDirOf(a))?.waitsFor.includes('b')) await sleep(20);
    const duplicate = { ...b, name: 'b' };
    const elsewhere = join(directory, 'elsewhere');
    await expect(joinCluster(duplicate, elsewhere, () => {})).rejects.toThrow(
      'b has already joined',
    );
    await expect(joinCluster({ ...c, token: 'x' }, elsewhere, () => {})).rejects.toThrow(
      'different values',
    );
    expect(existsSync(elsewhere)).toBe(false);
    await Promise.all([founding, joining, start(c)]);
  });

  it('gives its secret only to a caller that listens at the URL of its name', async () => {
    const logged: string[] = [];
    const founding = start(a, logged);
    while (logged.length === 0) await sleep(20);
    const statusWith = async (proof?: string) => {
      const body = JSON.stringify({ name: 'b', token: b.token, nodes: b.nodes, proof });
      return (await fetch(`${a.nodes[0]?.url}/founding`, { method: 'POST', body })).status;
    };
    expect([await statusWith(), await statusWith('guess')]).toEqual([401, 503]);
    const demand = async (proof?: string) => ({ status: proof ? await statusWith('guess') : 401 });
    // The real node is listening at this moment, with a proof of its own.
    expect(await sendWithProof(b, demand)).toEqual({ status: 503 });
    await Promise.all([founding, start(b), start(c)]);
  });

  it('refuses to start a second copy of a running node', async () => {
    await Promise.all([start(a), start(b), start(c)]);
    const { host, port } = b;
    const running = createServer((_, response) => response.writeHead(403).end());
    await new Promise<void>((resolve) => running.listen(port, host, resolve));
    await expect(start(b)).rejects.toThrow(`b is already running at ${b.nodes[1]?.url}`);
    await new Promise((resolve) => running.close(resolve));
    expect((await start(b)).self).toBe('b');
  });

  it('is not founded again by a first node that has lost its data, or is new', async () => {
    const running = createServer((_, response) => response.writeHead(403).end());
    await new Promise<void>((resolve) => running.listen(b.port, b.host, resolve));
    await expect(start(a)).rejects.toThrow(
      `b at ${b.nodes[1]?.url} rejected this node: the cluster already exists; to add a node, run quorate nodes add`,
    );
    expect(existsSync(dataDirOf(a))).toBe(false);
    await new Promise((resolve) => running.close(resolve));
  });

  it('needs no contact between nodes if each is given the secret', async () => {
    const given = (await optionsForNodes('of the operator')) as [
      NodeOptions,
      NodeOptions,
      NodeOptions,
    ];
    const [first, second] = [await start(given[0]), await start(given[1])];
    expect(shared(first)).toEqual(shared(second));
    const other = { ...given[2], secret: 'another' };
    expect((await start(other)).id).not.toBe(first.id);
  });
});

describe('a data directory', () => {
  const founded = { id: '1', secret: '2', token: 'test', self: 'a', waitsFor: [] };

  it.each([
    ['of another node', { name: 'b' }, 'belongs to the node a, not to b'],
    ['of another cluster', { token: 'x' }, 'belongs to the cluster test, not to x'],
  ])('%s is refused', async (_, other, message) => {
    mkdirSync(join(dataDirOf(a), 'objects'), { recursive: true });
    saveCluster(dataDirOf(a), { ...founded, nodes: a.nodes });
    const wrong = { ...a, ...other };
    await expect(joinCluster(wrong, dataDirOf(a), () => {})).rejects.toThrow(message);
  });

  it('of a cluster node does not start as a standalone service', async () => {
    mkdirSync(dataDirOf(a));
    saveCluster(dataDirOf(a), { ...founded, nodes: a.nodes });
    const env = { PORT: '0', DATA_DIR: dataDirOf(a) };
    const program = Program.start('scripts/serve.ts', { env });
    await program.waitForOutput(/belongs to a cluster node; start it with --initial-cluster/);
    // SIGTERM could kill the program before it exits by itself.
    expect(await program.stop('SIGCONT')).toBe(1);
    expect(program.printed().trim()).not.toContain('\n');
  });

  it("of a standalone service can only become the first node's, and only without QUORATE_CLUSTER_SECRET", async () => {
    mkdirSync(join(dataDirOf(b), 'objects'), { recursive: true });
    await expect(start(b)).rejects.toThrow('so start it with --name a');
    mkdirSync(join(dataDirOf(a), 'objects'), { recursive: true });
    const secret = 'of the operator';
    await expect(start({ ...a, secret })).rejects.toThrow(
      'Start all nodes without QUORATE_CLUSTER_SECRET',
    );
    for (const item of [a, b]) expect(readdirSync(dataDirOf(item))).toEqual(['objects']);
  });
});

it('a port in use is reported before the node writes anything or waits for others', async () => {
  const other = createServer();
  await new Promise<void>((resolve) => other.listen(0, '127.0.0.1', resolve));
  const { port } = other.address() as AddressInfo;
  const used = `http://127.0.0.1:${port}`;
  const list = [a, b, c].map(({ name, nodes }, at) => `${name}=${nodes[at]?.url}`).join();
  const all = {
    '--listen-client-urls': 'http://127.0.0.1:0',
    '--listen-client-http-urls': 'http://127.0.0.1:0',
    '--listen-peer-urls': `http://127.0.0.1:${a.port}`,
  };
  const [dataDir, own] = [dataDirOf(a), ['--name', 'a', '--initial-cluster', list]];
  for (const flag of Object.keys(all)) {
    const args = [...own, ...Object.entries({ ...all, [flag]: used }).flat()];
    const program = Program.start('scripts/serve.ts', { args, env: { DATA_DIR: dataDir } });
    await program.waitForOutput(
      new RegExp(`EADDRINUSE.*:${port}; choose another address with ${flag}\n`),
    );
    expect(await program.stop('SIGCONT')).toBe(1);
    expect(program.printed().trim()).not.toContain('\n');
    expect(existsSync(dataDir)).toBe(false);
  }
  await new Promise((resolve) => other.close(resolve));
});

describe('flags of a cluster', () => {
  const list = 'a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3';
  const validFlags: ClusterFlags = { name: 'b', initialCluster: list };

  it('mean the same in whatever order the nodes are named', () => {
    const initialCluster = list.split(',').reverse().join();
    expect(nodeOptionsOf({ ...validFlags, initialCluster })).toEqual({
      ...nodeOptionsOf(validFlags),
      currentTls: expect.any(Function),
    });
    expect(nodeOptionsOf(validFlags)).toMatchObject({ name: 'b', host: '127.0.0.1', port: 2 });
  });

  it.each([
    `${list},d=http://127.0.0.1:4`,
    'b=http://127.0.0.1:9',
    'a=http://127.0.0.1:1,=http://127.0.0.1:5',
  ])('ignore the list %s once the node belongs to a cluster', (initialCluster) => {
    const { nodes = [] } = nodeOptionsOf(validFlags) ?? {};
    const stored = { id: 'i', secret: 's', token: 't', self: 'b', nodes, waitsFor: [] };
    for (const initialClusterState of ['new', 'existing']) {
      const flags = { name: 'b', initialCluster, initialClusterState };
      expect(nodeOptionsOf(flags, undefined, stored)).toMatchObject({ nodes, port: 2 });
    }
  });

  it('are off without --initial-cluster', () => {
    expect(nodeOptionsOf({})).toBeNull();
  });

  it('may list a node that was added, but has not started yet, by its URL alone', () => {
    const initialCluster = 'a=http://127.0.0.1:1,=http://127.0.0.1:3,b=http://127.0.0.1:2';
    const options = nodeOptionsOf({
      ...validFlags,
      initialCluster,
      initialClusterState: 'existing',
    });
    expect(options?.nodes.map(({ name }) => name)).toEqual(['a', 'b']);
    expect(() => nodeOptionsOf({ ...validFlags, initialCluster })).toThrow(
      'expected name=http://host:port',
    );
  });

  it.each<[string, ClusterFlags]>([
    ['is not one of the nodes', { name: 'd' }],
    ['requires --name', { name: undefined } as unknown as ClusterFlags],
    ['lists a twice', { initialCluster: `${list},a=http://127.0.0.1:4` }],
    ['lists http://127.0.0.1:1 twice', { initialCluster: `${list},d=http://127.0.0.1:1` }],
    ['lists 2 nodes', { initialCluster: list.split(',').slice(0, 2).join() }],
    ['expected name=http://host:port', { initialCluster: 'b' }],
    ['expected a URL without a path', { initialCluster: 'b=127.0.0.1:1' }],
    ['expected new or existing', { initialClusterState: 'old' }],
    [
      'must list at least one other node',
      { initialClusterState: 'existing', initialCluster: 'b=http://127.0.0.1:2' },
    ],
    ['does not match this node', { initialAdvertisePeerUrls: 'http://127.0.0.1:9' }],
    ['require --initial-cluster', { initialCluster: undefined } as unknown as ClusterFlags],
  ])('are rejected with a one-line error if invalid: %s', (message, wrong) => {
    const refused = () => nodeOptionsOf({ ...validFlags, ...wrong });
    expect(refused).toThrow(message);
    expect(refused).not.toThrow('\n');
  });
});
