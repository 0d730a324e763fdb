/** Serves a benchmark Worker with the same workerd binary and settings as Quorate. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { readCompatibility } from '../../scripts/build-worker.ts';
import { type Compatibility, v8Flags } from '../../self-hosted/node/serving/workerd-config.ts';
import { freePort } from '../../test/support/free-port.ts';
import { Child } from '../support/children.ts';
import { workerdPath } from './workerd.ts';

const startTimeoutMs = 20_000;

export interface WorkerSetup {
  readonly className: string;
  readonly binding: string;
  /** Whether idle objects are evicted, as on Cloudflare. */
  readonly evicts?: boolean;
  /** A built checkout, whose package the Worker imports instead of the sources. */
  readonly builtIn?: string;
  readonly flags?: readonly string[];
  readonly vars?: Readonly<Record<string, string>>;
}

/**
 * `entry` is relative to this directory. Its Worker must respond to `GET /health` with 200 and a
 * body.
 */
export async function serveWorker(
  entry: string,
  directory: string,
  setup: WorkerSetup = { className: 'PlainStore', binding: 'PLAIN' },
): Promise<{ readonly url: string; readonly child: Child }> {
  const data = join(directory, 'data');
  mkdirSync(data, { recursive: true });
  await build({
    entryPoints: [join(import.meta.dirname, entry)],
    outfile: join(directory, 'worker.js'),
    bundle: true,
    format: 'esm',
    target: 'es2024',
    conditions: ['workerd', 'worker', 'browser'],
    external: ['cloudflare:*', 'node:*'],
    logLevel: 'error',
    ...(setup.builtIn && { alias: packageIn(setup.builtIn) }),
  });
  const port = await freePort();
  const config = join(directory, 'config.capnp');
  writeFileSync(config, configText(port, data, await readCompatibility(), setup));
  const child = new Child(entry, workerdPath, ['serve', config]);
  const url = `http://127.0.0.1:${port}`;
  await child.until('answer', startTimeoutMs, async () => {
    const reply = await fetch(`${url}/health`).catch(() => null);
    return reply?.ok ? reply.text() : null;
  });
  return { url, child };
}

function packageIn(checkout: string): Record<string, string> {
  return {
    'quorate/worker': join(checkout, 'dist/worker/all.js'),
    'quorate/client': join(checkout, 'dist/client/index.js'),
    'quorate/client/admin': join(checkout, 'dist/client/entries/admin.js'),
  };
}

export function configText(
  port: number,
  data: string,
  { date, flags }: Compatibility,
  setup: WorkerSetup,
): string {
  const { className, binding, evicts = false, vars = {} } = setup;
  const allFlags = [...flags, ...(setup.flags ?? [])];
  const bindings = [
    `(name = "${binding}", durableObjectNamespace = "${className}")`,
    ...Object.entries(vars).map(([name, text]) => `(name = "${name}", text = "${text}")`),
  ];
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  v8Flags = [${v8Flags.map((flag) => `"${flag}"`).join(', ')}],
  services = [
    (name = "main", worker = .worker),
    (name = "data", disk = (path = "${data}", writable = true)),
  ],
  sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")],
);
const worker :Workerd.Worker = (
  modules = [(name = "worker.js", esModule = embed "worker.js")],
  compatibilityDate = "${date}",
  compatibilityFlags = [${allFlags.map((flag) => `"${flag}"`).join(', ')}],
  durableObjectNamespaces = [
    (className = "${className}", uniqueKey = "bench-plain", enableSql = true, preventEviction = ${!evicts}),
  ],
  durableObjectStorage = (localDisk = "data"),
  bindings = [${bindings.join(', ')}],
);
`;
}
