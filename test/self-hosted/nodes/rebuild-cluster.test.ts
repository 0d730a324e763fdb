// @module-tag nightly
/** Follows "Rebuild a cluster" in the manual on real nodes. REBUILD_TENANTS sets the number of tenants. */
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { buildWorker } from '../../../scripts/build-worker.ts';
import { type Cluster, readCluster } from '../../../self-hosted/node/serving/cluster-file.ts';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';
import { releasedScript } from '../../support/released-worker.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const count = Number(process.env.REBUILD_TENANTS ?? 2);
const tenants = ['default', ...Array.from({ length: count }, (_, n) => `customer-${n}`)];
const waitMs = waits.job + 5_000 * count;
const options = { timeout: 3 * waitMs };
const env = { API_TOKEN: 'secret' };
const force = '--force-new-cluster';

const eventually = <T>(work: () => T | Promise<T>) =>
  vi.waitFor(work, { timeout: waitMs, interval: 500 + 50 * count });

let directory: string;
let servers: Server[];
let programs: Program[];
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'quorate-rebuild-'));
  programs = [];
  servers = [];
});
afterEach(async () => {
  for (const program of programs) console.log(program.printed().slice(-3_000));
  await Promise.all(programs.map((program) => program.stop('SIGTERM')));
  await Promise.all(servers.map((server) => server.stop()));
  rmSync(directory, { recursive: true, force: true });
});

class Node {
  readonly name: string;
  readonly peerPort: number;
  readonly dataDir: string;
  flags: string[] = [];
  url = '';
  program!: Program;

  constructor(name: string, peerPort: number) {
    this.name = name;
    this.peerPort = peerPort;
    this.dataDir = join(directory, name);
  }

  get peerUrl() {
    return `http://127.0.0.1:${this.peerPort}`;
  }

  spawn(...more: string[]) {
    const own = ['--name', this.name, '--data-dir', this.dataDir];
    const args = [
      ...own,
      '--listen-client-http-urls',
      'http://127.0.0.1:0',
      ...this.flags,
      ...more,
    ];
    this.program = Program.start('scripts/serve.ts', { args, env });
    programs.push(this.program);
    return this.program;
  }

  async start(...more: string[]) {
    this.url = await this.spawn(...more).waitForOutput(/listening on (\S+)/);
  }

  /** Starts the Worker of the last release on this node's data. */
  async rollBack() {
    const { dataDir, peerPort: port } = this;
    const script = releasedScript();
    const worker = async () => ({ ...(await buildWorker()), script });
    const node = { cluster: readCluster(dataDir) as Cluster, host: '127.0.0.1', port };
    const server = await startServer({ dataDir, node, env, worker });
    servers.push(server);
    this.url = server.url;
  }

  logs(text: string) {
    return eventually(() => expect(this.program.printed()).toContain(text));
  }

  async kill() {
    await this.program.stop('SIGKILL');
    // workerd exits a moment after its parent.
    await eventually(() => expect(fetch(this.peerUrl)).rejects.toThrow());
  }

  async call(method: string, path: string, body?: unknown) {
    const headers = { authorization: 'Bearer secret', 'grpc-timeout': '60S' };
    const response = await fetch(this.url + path, { method, headers, body: JSON.stringify(body) });
    const text = await response.text();
    if (!response.ok) throw new Error(`${path}: ${response.status} ${text}`);
    return text && JSON.parse(text);
  }

  async write(key: string) {
    for (const name of tenants)
      await eventually(() => this.call('PUT', `/t/${name}/v1/kv/${key}`, name));
  }

  async expectKeys(...keys: string[]) {
    for (const name of tenants)
      for (const key of keys)
        expect(await eventually(() => this.call('GET', `/t/${name}/v1/kv/${key}`))).toBe(name);
  }

  /** `quorate status --wait` */
  untilRedundant() {
    return eventually(async () => expect((await this.call('GET', '/v1/nodes')).risk).toBeNull());
  }

  /** The new node gets a copy of the service file, which still has the flag. */
  async add(name: string) {
    const node = new Node(name, await freePort());
    await eventually(() =>
      this.call('POST', '/v3/cluster/member/add', { peerURLs: [node.peerUrl] }).catch((error) =>
        expect(String(error)).toContain('already exists'),
      ),
    );
    node.flags = [...listFlags([this, node]), '--initial-cluster-state', 'existing', force];
    await node.start();
    return node;
  }
}

const listFlags = (nodes: Node[]) => [
  '--initial-cluster',
  nodes.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(),
];

/** Returns once every member has the key `before`. */
async function filledCluster<Name extends string>(...names: Name[]) {
  const nodes: Node[] = [];
  for (const name of names) nodes.push(new Node(name, await freePort()));
  for (const node of nodes) node.flags = listFlags(nodes);
  await Promise.all(nodes.map((node) => node.start()));
  const first = nodes[0] as Node;
  for (const name of tenants.slice(1))
    await eventually(() => first.call('PUT', `/admin/tenants/${name}`, {}));
  await first.write('before');
  await first.untilRedundant();
  for (const name of [...tenants, '_system'])
    await eventually(async () => {
      const { members } = await first.call('GET', `/t/${name}/v1/status`);
      expect(members).toMatchObject(nodes.map(() => ({ lastIndex: members[0].lastIndex })));
    });
  return Object.fromEntries(nodes.map((node) => [node.name, node])) as Record<Name, Node>;
}

async function expectTurnedAway(...nodes: Node[]) {
  const files = () =>
    nodes.map(({ dataDir }) => readdirSync(join(dataDir, 'objects'), { recursive: true }));
  const before = files();
  for (const node of nodes) node.spawn();
  for (const node of nodes) await node.logs('was removed from the cluster');
  expect(files().flat()).toEqual(
    expect.arrayContaining(before.flat().filter((name) => String(name).endsWith('.sqlite'))),
  );
}

it('rebuilds a cluster from one of three nodes, and then loses that node', options, async () => {
  const { a, b, c } = await filledCluster('a', 'b', 'c');
  await Promise.all([a.kill(), b.kill(), c.kill()]);
  await c.start(force);
  await c.logs('Rebuilt the cluster (unavailable tenants: 0)');
  for (const name of tenants) await c.logs(`Tenant ${name}: recovered`);
  await c.write('after');
  await expectTurnedAway(a, b);
  const [d, e] = [await c.add('d'), await c.add('e')];
  await c.untilRedundant();
  await c.kill();
  await d.expectKeys('before', 'after');
  // They remember their removal, although no node that they know is left.
  await expectTurnedAway(a, b);

  // After a power cut, `d` starts alone with the flag. `e` is rolled back.
  await Promise.all([d.kill(), e.kill()]);
  await d.start();
  await d.logs('already started with it');
  await e.rollBack();
  await e.write('mixed');
  await d.kill();
  await d.rollBack();
  await d.expectKeys('before', 'after', 'mixed');
});

it('rebuilds a cluster from two of five nodes, despite a crash', options, async () => {
  const { a, b, c, d, e } = await filledCluster('a', 'b', 'c', 'd', 'e');
  await Promise.all([a, b, c, d].map((node) => node.kill()));
  await d.spawn(force).waitForOutput(/The registry: recovered/);
  await d.kill();
  const firstLog = d.program.printed();
  await d.start();
  await eventually(() =>
    expect(firstLog + d.program.printed()).toContain(
      'Rebuilt the cluster (unavailable tenants: 0)',
    ),
  );
  await e.write('after');
  await expectTurnedAway(a, b, c);
  const f = await d.add('f');
  await d.untilRedundant();
  await d.kill();
  await f.expectKeys('before', 'after');
});

it('stops members that return after a recovery, also across a rollback', options, async () => {
  const { a, b, c } = await filledCluster('a', 'b', 'c');
  const group = (await c.call('GET', '/v1/status')).members[0].groupId;
  await Promise.all([a.kill(), b.kill()]);
  await c.call('POST', '/v1/recover', { place: 3, group });
  await eventually(() => c.call('PUT', '/v1/kv/before', 'changed'));
  const read = (node: Node) => eventually(() => node.call('GET', '/v1/kv/before'));
  await Promise.all([a.start(), b.start()]);
  await read(a);
  for (const node of [a, b]) await node.logs('has stopped and keeps its data');
  expect(await read(a)).toBe('changed');
  await eventually(() => c.call('POST', '/v1/recover', { place: 2, group, successor: 3 }));
  await a.kill();
  await a.rollBack();
  expect(await eventually(() => a.call('GET', '/v1/kv/before?consistency=serializable'))).toBe(
    'changed',
  );
  await eventually(() => c.call('PUT', '/v1/members', { voters: [2, 3] }));
  await expect(c.call('PUT', '/v1/members', { voters: [1, 2, 3] })).rejects.toThrow('503');
});
