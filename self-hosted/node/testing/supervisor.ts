/**
 * The process that runs workerd for `startServer`. It receives the Worker's variables from its parent, and
 * replies with the port. When the parent disconnects, even by being killed, it stops workerd and deletes
 * the data.
 *
 * The Worker has only the bindings that it has on Cloudflare. `quorate serve` adds others, which need Unix
 * sockets, and guards workerd with a shell. Neither is available on Windows.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { withoutTelemetry } from '../../../cli/system/environment.ts';
import type { Variables } from '../../../src/common/settings/settings.ts';
import type { Compatibility } from '../serving/workerd-config.ts';

const dist = join(import.meta.dirname, '..');
const { default: workerdPath } = createRequire(import.meta.url)('workerd') as { default: string };

function configOf(variables: Variables, { date, flags }: Compatibility): string {
  const quote = JSON.stringify;
  const bindings = Object.keys(variables).map(
    (name) =>
      `(name = ${quote(name.replace(/^(QUORATE_)?/, 'QUORATE_'))}, fromEnvironment = ${quote(`QUORATE_${name}`)}),`,
  );
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "quorate")],
  services = [
    (name = "objects", disk = (path = "objects", writable = true)),
    (name = "quorate", worker = (
      modules = [(name = "worker.js", esModule = embed "worker.js")],
      compatibilityDate = ${quote(date)},
      compatibilityFlags = ${quote(flags)},
      bindings = [${bindings.join('')} (name = "RAFT_NODE", durableObjectNamespace = "RaftNode")],
      durableObjectNamespaces = [(className = "RaftNode", uniqueKey = "test", enableSql = true)],
      durableObjectStorage = (localDisk = "objects"),
    )),
  ],
);`;
}

async function runWorkerd(directory: string, variables: Variables, stop: Promise<unknown>) {
  const { compatibility } = JSON.parse(await readFile(join(dist, 'build.json'), 'utf8'));
  await mkdir(join(directory, 'objects'));
  await copyFile(join(dist, 'worker.js'), join(directory, 'worker.js'));
  await writeFile(join(directory, 'workerd.capnp'), configOf(variables, compatibility));
  const env = withoutTelemetry(process.env);
  for (const [name, value] of Object.entries(variables)) env[`QUORATE_${name}`] = value;
  const workerd = spawn(workerdPath, ['serve', '--control-fd=3', 'workerd.capnp'], {
    cwd: directory,
    env,
    stdio: ['ignore', process.stderr.fd, 'inherit', 'pipe'],
    windowsHide: true,
  });
  createInterface(workerd.stdio[3] as Readable).on('line', (line) => {
    const { event, port } = JSON.parse(line);
    // The callback ignores the error if the parent is gone.
    if (event === 'listen') process.send?.(port, () => {});
  });
  // Node supports this signal on Windows too.
  void stop.then(() => workerd.kill('SIGKILL'));
  const [code, signal] = await once(workerd, 'exit');
  if (!workerd.killed) throw new Error(`workerd exited (${signal ?? `exit code ${code}`})`);
}

const stop = Promise.race(['disconnect', 'SIGTERM', 'SIGINT'].map((name) => once(process, name)));
const [variables] = await once(process, 'message');
const directory = await mkdtemp(join(tmpdir(), 'quorate-test-'));
try {
  // The parent may have disconnected while this module was loading.
  if (process.connected) await runWorkerd(directory, variables, stop);
} finally {
  // Windows may keep a file locked for a moment after its process has exited.
  await rm(directory, { recursive: true, force: true, maxRetries: 10 });
}
process.exit();
