/**
 * The deployed bundle on workerd, under Cloudflare's conditions (platform.ts). The router and the members
 * run in separate isolates, each with 128 MB of memory, and neither can reach the network.
 */

import { spawn } from 'node:child_process';
import { on, once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { type BuildResult, build } from 'esbuild';
import { onTestFinished } from 'vitest';
import { WebSocket } from 'ws';
import { buildWorker, workerBuild } from '../../../scripts/build-worker.ts';
import type { WorkerCode } from '../../../self-hosted/node/serving/workerd-config.ts';
import { freePort } from '../../support/free-port.ts';
import { checkTimers } from '../../support/stopped-timers.ts';
import type { CallCounts, Conditions, ObjectRecord } from './platform.ts';

const require = createRequire(import.meta.url);
const { default: workerd } = require('workerd') as { default: string };

export interface DeploymentOptions extends Partial<Conditions> {
  /** The Worker's variables, in addition to API_TOKEN. */
  readonly vars?: Readonly<Record<string, string>>;
  /** The router runs in the members' isolate, which Cloudflare does at times. */
  readonly sharesIsolate?: boolean;
}

export interface RequestOptions {
  /** The client's region. Default: weur. */
  readonly from?: keyof typeof origins;
  /** Default: API_TOKEN. */
  readonly token?: string;
}

export interface Deployment {
  /** The router's URL. Its requests have no origin. */
  readonly url: string;
  /** The directory that receives the backups if BACKUP_EVERY is set. */
  readonly backups: string;
  /** A body that is neither a string nor bytes is sent as JSON. */
  fetch(method: string, path: string, body?: unknown, options?: RequestOptions): Promise<Response>;
  /** Like `fetch`, but reads the response. */
  // biome-ignore lint/suspicious/noExplicitAny: whatever the route returns
  call(...request: Parameters<Deployment['fetch']>): Promise<{ status: number; json: any }>;
  /** Every object that has been called, by its name. */
  objects(): Promise<Record<string, ObjectRecord>>;
  /** The calls that routers and members in this region have made so far. */
  callsFrom(region: string): Promise<CallCounts>;
  /** Keeps all isolates busy for this long. */
  stall(ms: number): Promise<void>;
  /** The heap and the array buffers of each isolate after a full collection, in MiB. */
  liveMemory(): Promise<Record<Isolate, number>>;
  /** Stops this deployment, and starts one with the same objects and other variables. */
  redeploy(vars: Readonly<Record<string, string>>): Promise<Deployment>;
  /** Returns workerd's output so far. */
  log(): string;
}

type Isolate = 'router' | 'members';

export const apiToken = 'the-api-token-of-the-cloudflare-profile';
/** The value of `request.cf` for each region. */
const origins = {
  weur: { continent: 'EU', longitude: '-0.1' },
  wnam: { continent: 'NA', longitude: '-122.4' },
  apac: { continent: 'AS', longitude: '103.8' },
};

const entry = `
  import { emulateBinding, emulateObject, emulateWorker } from './platform.js';
  import worker, { KV as Binding, RaftNode as Base } from './worker.js';
  export const RaftNode = emulateObject(Base);
  export const KV = emulateBinding(Binding);
  export default emulateWorker(worker);`;

/** Runs until the test ends, and prints its log if the test fails. */
export async function deploy(options: DeploymentOptions = {}): Promise<Deployment> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-cloudflare-'));
  for (const name of ['objects', 'backups']) mkdirSync(join(directory, name));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return start(directory, options);
}

async function start(directory: string, options: DeploymentOptions): Promise<Deployment> {
  await writeFiles(directory, options);
  const inspector = `127.0.0.1:${await freePort()}`;
  const flags = ['--control-fd=3', `--inspector-addr=${inspector}`];
  const child = spawn(workerd, ['serve', 'config.capnp', ...flags], {
    cwd: directory,
    stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
  });
  const exited = once(child, 'exit');
  let log = '';
  for (const output of [child.stdout, child.stderr]) output?.on('data', (text) => (log += text));
  const stop = async () => {
    child.kill('SIGKILL');
    await exited;
  };
  onTestFinished(async ({ task }) => {
    await stop();
    if (task.result?.state === 'fail') console.error(`The log of workerd:\n${log.slice(-4_000)}`);
    checkTimers(log);
  });
  const urls = await listening(child.stdio[3] as Readable);
  if (urls === null) throw new Error(`workerd did not start:\n${log}`);

  const send: Deployment['fetch'] = (method, path, body, requestOptions = {}) => {
    const { from = 'weur', token = apiToken } = requestOptions;
    const cf = JSON.stringify({ ...origins[from], region: from });
    const isRaw = body === undefined || typeof body === 'string' || body instanceof Uint8Array;
    return fetch(urls[options.sharesIsolate ? 'members' : 'router'] + path, {
      method,
      headers: { cf, ...(token && { authorization: `Bearer ${token}` }) },
      body: isRaw ? (body as BodyInit) : JSON.stringify(body),
    });
  };
  const measure = (isolate: Isolate) => heapMiB(`ws://${inspector}/${isolate}`);
  const objects: Deployment['objects'] = async () =>
    (await fetch(`${urls.members}/platform/objects`)).json();
  return {
    url: urls.router,
    backups: join(directory, 'backups'),
    fetch: send,
    async call(...request) {
      const response = await send(...request);
      const text = await response.text();
      const isJson = response.headers.get('content-type')?.includes('json');
      return { status: response.status, json: isJson ? JSON.parse(text) : text };
    },
    objects,
    async callsFrom(region) {
      const all = await (await fetch(`${urls.members}/platform/calls`)).json();
      return (all as Record<string, CallCounts>)[region] ?? { local: 0, remote: 0 };
    },
    async redeploy(vars) {
      const existing = await objects();
      await stop();
      return start(directory, { ...options, vars, existing });
    },
    stall: async (ms) => void (await (await send('GET', `/platform/stall?ms=${ms}`)).text()),
    liveMemory: async () => ({
      router: await measure('router'),
      members: await measure('members'),
    }),
    log: () => log,
  };
}

let built: Promise<[WorkerCode, BuildResult<typeof workerBuild>]> | undefined;

async function writeFiles(directory: string, options: DeploymentOptions): Promise<void> {
  const { vars = {}, latencyMs = 15, creationMs = 50, existing = {} } = options;
  built ??= Promise.all([
    buildWorker(),
    build({ ...workerBuild, entryPoints: ['test/methods/cloudflare/platform.ts'] }),
  ]);
  const [{ script, compatibility }, platform] = await built;
  const modules = {
    'entry.js': entry,
    'platform.js': platform.outputFiles[0]?.text ?? '',
    'worker.js': script,
  };
  for (const [name, text] of Object.entries(modules)) writeFileSync(join(directory, name), text);
  const quote = JSON.stringify;
  const bindings = [
    ...Object.entries({ API_TOKEN: apiToken, QUORATE_OWN_BINDINGS: 'true', ...vars }).map(
      ([name, value]) => `(name = "${name}", text = ${quote(value)})`,
    ),
    `(name = "CONDITIONS", json = ${quote(quote({ latencyMs, creationMs, existing, lostKey: options.lostKey }))})`,
    '(name = "RAFT_NODE", durableObjectNamespace = (className = "RaftNode", serviceName = "members"))',
    ...(vars.BACKUP_EVERY ? ['(name = "BACKUP_DIRECTORY", service = "backups")'] : []),
  ];
  const worker = `
    modules = [${Object.keys(modules).map((name) => `(name = "${name}", esModule = embed "${name}")`)}],
    compatibilityDate = "${compatibility.date}",
    compatibilityFlags = ${quote([...compatibility.flags, 'nodejs_als'])},
    limits = (memoryMb = 128),
    bindings = [${bindings}]`;
  const socket = (name: Isolate) =>
    `(name = "${name}", service = "${name}", address = "127.0.0.1:0", http = (cfBlobHeader = "cf"))`;
  const config = `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      v8Flags = ["--expose-gc", "--no-concurrent-array-buffer-sweeping"],
      services = [
        (name = "router", worker = (${worker})),
        (name = "members", worker = (${worker},
          durableObjectNamespaces = [(className = "RaftNode", uniqueKey = "members", enableSql = true)],
          durableObjectStorage = (localDisk = "objects"))),
        (name = "objects", disk = (path = "objects", writable = true)),
        (name = "backups", disk = (path = "backups", writable = true)),
        (name = "internet", network = (allow = [])),
      ],
      sockets = [${socket('router')}, ${socket('members')}]);`;
  writeFileSync(join(directory, 'config.capnp'), config);
}

/** Returns the URLs once workerd listens, or null if it exits first. */
async function listening(control: Readable): Promise<Record<Isolate, string> | null> {
  const urls: Partial<Record<Isolate, string>> = {};
  for await (const line of createInterface(control)) {
    const { event, socket, port } = JSON.parse(line) as Record<string, string>;
    if (event === 'listen') urls[socket as Isolate] = `http://127.0.0.1:${port}`;
    if (urls.router && urls.members) return { router: urls.router, members: urls.members };
  }
  return null;
}

async function heapMiB(inspectorUrl: string): Promise<number> {
  const socket = new WebSocket(inspectorUrl);
  try {
    await once(socket, 'open');
    const send = (id: number, method: string, params = {}) =>
      socket.send(JSON.stringify({ id, method, params }));
    send(1, 'Runtime.enable');
    for await (const [message] of on(socket, 'message')) {
      const { id, method, params, result, error } = JSON.parse(String(message));
      if (error || result?.exceptionDetails) throw new Error(`the inspector failed: ${message}`);
      if (id === 3) return (result.usedSize + result.backingStorageSize) / 2 ** 20;
      if (method !== 'Runtime.executionContextCreated') continue;
      // Sent together, so that a busy isolate creates no garbage between the two. Some buffers take two collections.
      send(2, 'Runtime.evaluate', { expression: 'gc(); gc()', contextId: params.context.id });
      send(3, 'Runtime.getHeapUsage');
    }
    throw new Error('the inspector did not reply');
  } finally {
    socket.terminate();
  }
}
