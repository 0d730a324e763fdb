/**
 * `npm run dev` (or `npm start`) runs the whole service under `wrangler dev`, rebuilds it when a
 * source file changes, and keeps its data on disk. `npm start -- --help` lists the variables.
 *
 * It works offline, because every wrangler feature that needs the network is turned off. Wrangler
 * and its workerd exit on SIGINT and SIGTERM, and if this process or its parent npm is killed.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, watch } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { useOneLineErrors } from '../src/cli/serve.ts';
import { lockData } from '../src/serving/data-lock.ts';
import { trimEnvironment, withoutTelemetry } from '../src/serving/environment.ts';
import { refuseUsedPorts } from '../src/serving/free-port.ts';
import { spawnGuard } from '../src/serving/guard.ts';
import { stopRequest } from '../src/serving/stop-request.ts';
import { buildConsole } from './build-console.ts';
import { devVariables } from './dev-variables.ts';

const variablesHelp = `
Environment variables:
  PORT          port to listen on (default: 8787)
  DATA_DIR      directory to store data in (default: .wrangler/state)
  MEMBERS       members of each new tenant: 1, 3 or 5 (default: 3)
  CORS_ORIGINS  comma-separated origins that may call /v1 from a browser, or * for all
  CONSOLE       serve the web console at /console/: on or off (default: on)
  API_TOKEN     secret for managing tenants; with OPEN_DEFAULT=false, all requests need a token

The other variables of npm run serve -- --help also work, such as QUOTA_BYTES. The exceptions are
HOST, EVICT_IDLE, AWS_CA_BUNDLE and a directory in BACKUP_TO.
`;

trimEnvironment();
const projectRoot = join(import.meta.dirname, '..');
const port = process.env.PORT || '8787';
const dataDirectory = process.env.DATA_DIR || '.wrangler/state';
const url = `http://127.0.0.1:${port}`;
const readyPollMs = 200;
const stopGraceMs = 5_000;
/** An editor saves a file in several steps. */
const debounceMs = 50;

const wranglerEnvironment = {
  X_LOCAL_OBSERVABILITY: 'false', // Wrangler is several times faster without it.
  WRANGLER_SEND_METRICS: 'false',
  WRANGLER_SEND_ERROR_REPORTS: 'false',
  WRANGLER_HIDE_BANNER: 'true', // The banner would check online for a newer version.
  WRANGLER_NO_SKILLS_UPDATE_PROMPTS: 'true',
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
};

const { variables, warnings } = devVariables(process.env);
const bindings = { ...variables, QUORATE_OWN_BINDINGS: 'true', SERVING_SINCE: Date.now() };
const variableFlags = Object.entries(bindings).flatMap(([name, value]) => [
  '--var',
  `${name}:${value}`,
]);
/** Other users can read a command line, so the flags with secrets reach wrangler through its environment. */
const addVariableFlags = `if (process.argv[1]?.includes('wrangler-dist')) process.argv.push(...JSON.parse(process.env.VARIABLE_FLAGS))`;

function exitWithError(error: unknown): never {
  console.error((error as Error).message);
  process.exit(1);
}

// This must run first, because the parent process ID changes once the parent has been killed.
const stopRequested = stopRequest('start', 'dev');
const command = new Command('npm start --')
  .description('run Quorate under wrangler dev, and rebuild it when a source file changes')
  .addHelpText('after', variablesHelp);
useOneLineErrors(command, (message) =>
  /'(--port|-p)\b/.test(message) ? `${message}; set the variable PORT instead` : message,
);
command.parse();
const lock = await lockData(dataDirectory).catch(exitWithError);
// Another server on this port would pass the readiness check below.
await refuseUsedPorts([{ host: '127.0.0.1', port: Number(port) }]).catch(exitWithError);

/** Windows has no process groups. There, the children of a Node process exit with it. */
const hasGroups = process.platform !== 'win32';

for (const warning of warnings) console.warn(`Warning: ${warning}`);
console.error('Starting the development server...');
const wrangler = spawn(
  process.execPath,
  [
    `--import=data:text/javascript,${encodeURIComponent(addVariableFlags)}`,
    join(projectRoot, 'node_modules', 'wrangler', 'bin', 'wrangler.js'),
    'dev',
    '--ip=127.0.0.1',
    `--port=${port}`,
    `--persist-to=${dataDirectory}`,
    '--show-interactive-dev-session=false',
  ],
  {
    cwd: projectRoot,
    stdio: ['ignore', 'inherit', 'inherit'],
    env: {
      ...wranglerEnvironment,
      ...withoutTelemetry(process.env),
      VARIABLE_FLAGS: JSON.stringify(variableFlags),
    },
    // A separate process group means that Ctrl-C reaches wrangler only through this script, which
    // can then stop the whole group.
    detached: hasGroups,
  },
);

const exited = once(wrangler, 'exit') as Promise<[number | null, NodeJS.Signals | null]>;
const { pid } = wrangler;
if (pid === undefined) throw new Error('Cannot run wrangler');
const group = hasGroups ? -pid : pid;
const dismissGuard = spawnGuard(group);
lock.noteProcess(pid);
let stopping = false;

function signalGroup(signal: NodeJS.Signals): void {
  try {
    process.kill(group, signal);
  } catch {
    // The process group has already exited.
  }
}

void stopRequested.then(() => {
  stopping = true;
  signalGroup('SIGTERM');
  setTimeout(() => signalGroup('SIGKILL'), stopGraceMs).unref();
});

async function waitUntilReady(): Promise<boolean> {
  while (wrangler.exitCode === null && wrangler.signalCode === null && !stopping) {
    try {
      // The router serves this path itself, regardless of the state of any group.
      const response = await fetch(`${url}/version`, { signal: AbortSignal.timeout(5_000) });
      if (response.ok) return true;
    } catch {
      // The server is not ready yet.
    }
    await sleep(readyPollMs);
  }
  return false;
}

// Wrangler watches all other sources, and notices when the console has been rebuilt.
let rebuildTimer: NodeJS.Timeout | undefined;
const consoleWatcher = watch(join(projectRoot, 'src', 'console'), { recursive: true }, () => {
  clearTimeout(rebuildTimer);
  rebuildTimer = setTimeout(() => void buildConsole().catch(() => {}), debounceMs);
});

let packageBuild: ChildProcess | undefined;
if (await waitUntilReady()) {
  console.log(`
Quorate is listening on ${url}. Try:

  curl -X PUT ${url}/v1/kv/greeting -d hello
  curl ${url}/v1/kv/greeting

Browse your keys at ${url}/console/ and read the documentation at ${url}/docs
`);
  if (!existsSync(join(projectRoot, 'dist'))) {
    console.error('Building the client and the CLI in the background...');
    const script = join(import.meta.dirname, 'build.ts');
    packageBuild = spawn(process.execPath, [script], { stdio: ['ignore', 'inherit', 'inherit'] });
  }
}
const [code] = await exited;
packageBuild?.kill();
consoleWatcher.close();
clearTimeout(rebuildTimer);
signalGroup('SIGKILL'); // This kills a workerd that has outlived wrangler.
dismissGuard();
lock.release();
process.exitCode = stopping ? 0 : (code ?? 1);
