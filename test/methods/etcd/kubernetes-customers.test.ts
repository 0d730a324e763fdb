/** Runs the commands of "A control plane for each customer" in docs/etcd/kubernetes.md. Only the ports differ. */
import { globSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { checkServerIdentity } from 'node:tls';
import { credentials } from '@grpc/grpc-js';
import { Agent, request } from 'undici';
import { expect, it, onTestFinished } from 'vitest';
import { RangeRequestSchema, RangeResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { GrpcClient } from '../../support/bridge.ts';
import { freePort } from '../../support/free-port.ts';
import { type ApiResponse, kubernetesVersion } from '../../support/kubernetes.ts';
import { Shell, shellBlocks } from '../../support/shell.ts';

const waitOptions = { timeout: 240_000, interval: 500 };
const customers = ['acme', 'globex'] as const;
const nodePorts = { a: 12379, b: 22379, c: 32379 };
const configMaps = '/api/v1/namespaces/default/configmaps';

/** The page, and the session that runs its commands. */
class Walkthrough {
  readonly shell = new Shell();
  private readonly ports = new Map<string, number>();
  private readonly blocks = shellBlocks(
    /^## A control plane for each customer$.*?^## /ms.exec(
      readFileSync('docs/etcd/kubernetes.md', 'utf8'),
    )?.[0] ?? '',
  );

  async reservePorts(): Promise<void> {
    for (const port of new Set(this.blocks.join().match(/\b\d{5}\b/g)))
      this.ports.set(port, await freePort());
  }

  get isFinished(): boolean {
    return this.blocks.length === 0;
  }

  withPorts(text: string): string {
    return text.replaceAll(/\b\d{5}\b/g, (port) => String(this.ports.get(port)));
  }

  file(name: string): string {
    return readFileSync(join(this.shell.directory, name), 'utf8');
  }

  /** Runs the page's next code block, which must contain `expected`. */
  next(expected: string): Promise<string> {
    return this.shell.run(this.take(expected));
  }

  /** Like `next`, for commands that a reader would repeat after a timeout. */
  async nextWithRetries(expected: string): Promise<string> {
    const block = this.take(expected);
    for (let attempt = 1; ; attempt += 1) {
      const { failures, output } = await this.shell.attempt(block);
      const doneEarlier = attempt > 1 ? (output.match(/already exists$/gm)?.length ?? 0) : 0;
      if (failures <= doneEarlier) return output;
      if (attempt === 10) throw new Error(`Failed:\n${block}\n${output}`);
      console.warn(`Retrying:\n${block}\n${output}`);
      await sleep(2_000);
    }
  }

  private take(expected: string): string {
    const block = this.blocks.shift() ?? '';
    expect(block).toContain(expected);
    return this.withPorts(block);
  }

  /** Calls a customer's API server. The status is 0 if there is no response. */
  async kube(customer: string, path: string, object?: object): Promise<ApiResponse> {
    const dispatcher = new Agent({ connect: { ca: this.file(`${customer}/apiserver.crt`) } });
    const [token] = this.file(`${customer}.csv`).split(',');
    try {
      const origin = `https://127.0.0.1:${this.file(`${customer}.port`).trim()}`;
      const { statusCode, body } = await request(origin + path, {
        dispatcher,
        signal: AbortSignal.timeout(20_000),
        headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
        ...(object && { method: 'POST', body: JSON.stringify(object) }),
      });
      return { status: statusCode, body: await body.json() };
    } catch (error) {
      return { status: 0, body: { error } };
    } finally {
      await dispatcher.destroy();
    }
  }

  async configMapsOf(customer: string): Promise<string[]> {
    const { items } = (await this.kube(customer, configMaps)).body;
    return items.map(({ metadata }: { metadata: { name: string } }) => metadata.name).sort();
  }

  /** The names of the ConfigMaps that a customer's certificate can read from a node, over gRPC. */
  async storedConfigMaps(customer: string, port: number): Promise<string[]> {
    const [ca, key, cert] = ['client-ca.pem', `${customer}.key`, `${customer}.pem`].map((name) =>
      Buffer.from(this.file(name)),
    );
    const client = new GrpcClient(this.withPorts(`127.0.0.1:${port}`), {
      // The page's server certificate has only an IP address.
      security: credentials.createSsl(ca, key, cert, {
        checkServerIdentity: (_, server) => checkServerIdentity('127.0.0.1', server),
      }),
    });
    try {
      const everything = { key: Buffer.of(0), rangeEnd: Buffer.of(0), keysOnly: true };
      const range = [RangeRequestSchema, everything] as const;
      const { kvs } = await client.call('etcdserverpb.KV/Range', range, RangeResponseSchema);
      const keys = kvs.map(({ key }) => Buffer.from(key).toString());
      return keys.flatMap((key) => /^\/registry\/configmaps\/default\/(.*)/.exec(key)?.[1] ?? []);
    } finally {
      client.close();
    }
  }
}

/** Creates one ConfigMap after another, and retries each until it is acknowledged. */
function startWriter(page: Walkthrough, customer: string) {
  const written: string[] = [];
  let isStopping = false;
  let isAbandoned = false;
  onTestFinished(() => {
    isAbandoned = true;
  });
  const running = (async () => {
    while (!isAbandoned) {
      const name = `${customer}-${written.length}`;
      const { status } = await page.kube(customer, configMaps, { metadata: { name } });
      // A 409 means that an earlier attempt succeeded, but its response was lost.
      if (status === 201 || status === 409) {
        written.push(name);
        if (isStopping) return;
      }
      if (!isAbandoned) await sleep(200);
    }
  })();
  const stop = () => {
    isStopping = true;
    return running;
  };
  return { customer, written, stop };
}

/** Returns the names of each customer's ConfigMaps. */
async function checkFailover(page: Walkthrough): Promise<string[][]> {
  const writers = customers.map((customer) => startWriter(page, customer));
  const keepWriting = async () => {
    for (const { written } of writers) {
      const before = written.length;
      await expect.poll(() => written.length, waitOptions).toBeGreaterThan(before + 3);
    }
  };
  await keepWriting();
  await page.next('kill -9 "$(cat a.pid)"');
  await keepWriting();
  await page.next('start_node a');
  for (const node of ['b', 'c'] as const) {
    await page.shell.run(`kill -9 "$(cat ${node}.pid)"`);
    await keepWriting();
    await page.shell.run(
      page.withPorts(`start_node ${node} ${nodePorts[node]}; quorate status --wait`),
    );
  }
  for (const { customer, written, stop } of writers) {
    await stop();
    const expected = written.toSorted();
    await expect.poll(() => page.configMapsOf(customer), waitOptions).toEqual(expected);
    for (const port of Object.values(nodePorts))
      await expect.poll(() => page.storedConfigMaps(customer, port), waitOptions).toEqual(expected);
  }
  return writers.map(({ written }) => written);
}

async function checkIsolation(page: Walkthrough): Promise<void> {
  const read = async (certificate: string, tenant: string) => {
    const identity = `--cert ${certificate}.pem --key ${certificate}.key --tenant ${tenant}`;
    const command = `QUORATE_TOKEN= quorate ${identity} list /registry/namespaces/ --keys-only`;
    return (await page.shell.run(`${command} || echo "exit code $?"`)).trim();
  };
  await expect.poll(() => read('acme', 'acme'), waitOptions).toContain('/registry/namespaces/shop');
  await expect.poll(() => read('globex', 'acme'), waitOptions).toMatch(/exit code 3$/);
  await expect.poll(() => read('acme', 'globex'), waitOptions).toMatch(/exit code 3$/);
  await expect.poll(() => read('operator', 'acme'), waitOptions).toMatch(/exit code 3$/);
}

/** Waits until a round has saved both tenants with these revisions, and then the registry. */
async function waitForBackups(page: Walkthrough, revisions: readonly number[]): Promise<void> {
  const saved = (directory: string) =>
    globSync(join(page.shell.directory, 'backups', directory, '*.snapshot'));
  const savedAt = (path: string) => statSync(path).mtimeMs;
  const isComplete = () =>
    customers.every((customer, at) =>
      saved(customer)
        .filter((path) => Number(/\.r(\d+)\.snapshot$/.exec(path)?.[1]) >= Number(revisions[at]))
        .some((path) => saved('_registry').some((registry) => savedAt(registry) > savedAt(path))),
    );
  await expect.poll(isComplete, { ...waitOptions, timeout: 400_000 }).toBe(true);
}

/** Creates a ConfigMap, and returns its resourceVersion. */
async function mark(page: Walkthrough, customer: string): Promise<number> {
  let created: ApiResponse | undefined;
  const attempt = async () => {
    created = await page.kube(customer, configMaps, { metadata: { generateName: 'mark-' } });
    return created.status;
  };
  await expect.poll(attempt, waitOptions).toBe(201);
  return Number(created?.body.metadata.resourceVersion);
}

async function checkRecovery(page: Walkthrough, before: readonly string[][]): Promise<void> {
  const markAll = () => Promise.all(customers.map((customer) => mark(page, customer)));
  await waitForBackups(page, await markAll());
  const lost = await markAll();
  await page.next('rm -rf a b c');
  await page.next('acme.pid globex.pid');
  await page.next('start_node a');
  await page.nextWithRetries('quorate tenants restore --all');
  await page.next('start_apiserver acme');
  for (const [at, customer] of customers.entries()) {
    await expect
      .poll(() => page.configMapsOf(customer), waitOptions)
      .toEqual(expect.arrayContaining(before[at] as string[]));
    const oldWatch = `${configMaps}?watch=1&timeoutSeconds=10&resourceVersion=${lost[at]}`;
    await expect
      .poll(async () => (await page.kube(customer, oldWatch)).body, waitOptions)
      .toMatchObject({ type: 'ERROR', object: { code: 410 } });
    expect(await mark(page, customer)).toBeGreaterThan(lost[at] as number);
  }
}

it.skipIf(kubernetesVersion() === null)(
  'two API servers share a cluster by certificate, through failover and disaster recovery',
  { timeout: 1_200_000 },
  async () => {
    const page = new Walkthrough();
    onTestFinished(() => page.shell.close());
    try {
      await page.reservePorts();
      await page.next('new_cert peer-ca');
      await page.next('start_node a');
      await page.nextWithRetries('quorate tenants create');
      await page.next('start_apiserver acme');
      const listed = await page.nextWithRetries('create namespace shop');
      expect(listed).toMatch(/^kube-system /m);
      expect(listed).not.toMatch(/^shop /m);
      await checkIsolation(page);
      await checkRecovery(page, await checkFailover(page));
      expect(page.isFinished).toBe(true);
    } catch (error) {
      for (const log of globSync('*.log', { cwd: page.shell.directory }))
        console.error(`${log}:\n${page.file(log).slice(-2_000)}`);
      throw error;
    }
  },
);
