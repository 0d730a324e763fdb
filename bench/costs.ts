/**
 * Prints the table of docs/reference/costs.md: what steady workloads would cost on Cloudflare. Each runs in a
 * workerd of its own, and all run at the same time. Usage: npm run bench:costs -- [--minutes N]
 */
import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { startBridge } from '../test/support/bridge.ts';
import { ControlPlane, kubernetesVersion } from '../test/support/kubernetes.ts';
import { serveWorker } from './contenders/worker-service.ts';
import { workDirectory } from './support/children.ts';
import { dollarsOf, type Usage } from './support/cloudflare.ts';

const { values } = parseArgs({ options: { minutes: { type: 'string', default: '10' } } });
const minutes = Number(values.minutes);
if (!(minutes > 0)) throw new Error('--minutes must be a positive number');

const warmUpMs = 60_000;
const minutesPerMonth = 30 * 24 * 60;
const token = randomUUID();
const headers = { authorization: `Bearer ${token}` };

class Tenant {
  readonly url: string;
  /** Run in reverse order when the measurement is over. */
  readonly cleanUps: (() => unknown)[] = [];
  readonly failures: unknown[] = [];

  constructor(url: string) {
    this.url = url;
  }

  async send(method: string, path: string, body: string | null = null): Promise<Response> {
    const response = await fetch(`${this.url}${path}`, { method, headers, body });
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
    return response;
  }

  async call(method: string, path: string, body?: string): Promise<string> {
    return (await this.send(method, `/t/bench${path}`, body)).text();
  }

  /** Returns the ID of the lease. */
  async putWithLease(key: string, ttl: number): Promise<string> {
    const { ID } = JSON.parse(await this.call('POST', '/v3/lease/grant', `{"TTL":${ttl}}`));
    await this.call('POST', '/v3/kv/put', JSON.stringify({ key: btoa(key), lease: ID }));
    return ID;
  }

  every(seconds: number, work: () => Promise<unknown>): void {
    const run = () => work().catch((error) => this.failures.push(error));
    const timer = setInterval(run, seconds * 1_000);
    this.cleanUps.push(() => clearInterval(timer));
  }
}

type Workload = (tenant: Tenant) => unknown;

const workloads: Record<string, Workload> = {
  Idle: () => {},
  'One open watch': async (tenant) => {
    const { body } = await tenant.send(
      'POST',
      '/t/bench/v3/watch',
      '{"create_request":{"key":"aw=="}}',
    );
    tenant.cleanUps.push(() => body?.cancel());
  },
  '100 reads a minute': (tenant) => tenant.every(0.6, () => tenant.call('GET', '/v1/kv/k')),
  'A lease of 10 s, renewed every 3 s': async (tenant) => {
    const ID = await tenant.putWithLease('lock', 10);
    tenant.every(3, () => tenant.call('POST', '/v3/lease/keepalive', JSON.stringify({ ID })));
  },
  'A new key with its own lease of 15 s, every 10 s': (tenant) =>
    tenant.every(10, () => tenant.putWithLease(randomUUID(), 15)),
};

const kubernetes = kubernetesVersion();
if (kubernetes === null) console.error('Skipping Kubernetes: kube-apiserver is not on the PATH.');
else
  workloads[`An idle Kubernetes API server (${kubernetes})`] = async (tenant) => {
    const bridge = await startBridge(tenant.url, ['--tenant', 'bench', '--token', token]);
    tenant.cleanUps.push(() => bridge.stop());
    const plane = await ControlPlane.start(bridge.address);
    tenant.cleanUps.push(() => plane.stop());
  };

/** Returns the usage per minute. */
async function measure(workload: Workload): Promise<Usage> {
  const { url, child } = await serveWorker('costs.worker.ts', join(workDirectory(), randomUUID()), {
    className: 'BilledNode',
    binding: 'RAFT_NODE',
    evicts: true,
    flags: ['nodejs_als'],
    vars: { API_TOKEN: token, MEMBERS: '3' },
  });
  const tenant = new Tenant(url);
  const readUsage = async () => (await (await tenant.send('GET', '/usage')).json()) as Usage;
  try {
    await (await tenant.send('PUT', '/admin/tenants/bench', '{}')).text();
    await tenant.call('PUT', '/v1/kv/k', 'v');
    await workload(tenant);
    await sleep(warmUpMs);
    const before = await readUsage();
    await sleep(minutes * 60_000);
    const usage = await readUsage();
    if (tenant.failures.length > 0) throw new AggregateError(tenant.failures, 'requests failed');
    for (const name of namesOf(usage)) usage[name] = (usage[name] - before[name]) / minutes;
    return usage;
  } finally {
    for (const cleanUp of tenant.cleanUps.toReversed()) await cleanUp();
    await child.stop();
  }
}

function namesOf(usage: Usage): (keyof Usage)[] {
  return Object.keys(usage) as (keyof Usage)[];
}

function rowOf(name: string, usage: Usage): string {
  const { workerRequests, objectRequests, rowsWritten, billedMs } = usage;
  const counts = [workerRequests, objectRequests, rowsWritten].map(Math.round);
  const cells = [name, ...counts, `${(billedMs / 1_000).toFixed(1)} s`];
  return `| ${cells.join(' | ')} | ${(dollarsOf(usage) * minutesPerMonth).toFixed(2)} |`;
}

console.error(`Measuring for ${minutes} minutes, after one minute to warm up.`);
const results = await Promise.allSettled(
  Object.entries(workloads).map(async ([name, workload]) => rowOf(name, await measure(workload))),
);
console.log(
  '| Workload | Worker requests | Durable Object requests | Rows written | Billed time | Dollars per month |',
);
console.log('|---|---|---|---|---|---|');
for (const result of results) {
  if (result.status === 'fulfilled') console.log(result.value);
  else {
    console.error(result.reason);
    process.exitCode = 1;
  }
}
