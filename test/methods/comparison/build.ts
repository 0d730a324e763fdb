/** The Worker and the client of a recorded release, or of the checkout. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { buildSync, transformSync } from 'esbuild';
import { type Bundle, compile } from '../../../bench/app/bundle.ts';
import { runtime } from '../../../bench/app/cloud.ts';
import { workerBuild } from '../../../scripts/build-worker.ts';
import type * as Exports from '../../../src/worker.ts';
import type { Library } from '../../support/released-client.ts';
import { releasedText } from '../../support/released-worker.ts';
import { functionsOf } from './programs/scheduled.ts';

export const today = 'today';
export type Worker = typeof Exports & { restart(): void };

export const isolateState = /class\{caches=\[\]\},([\w$]+=new [\w$]+)/;

/**
 * Loading a Worker costs more than several scenarios, so a restart only repeats these assignments of the minified
 * code. They create the `Isolate`, the router's `SteadyClock`, and the `MemoryBudget`.
 */
const globalState = [
  isolateState,
  /=\(\)=>Date\.now\(\),(?:[^,]+"isFake"in Date[^,]+,)*([\w$]+=new [\w$]+\([\w$]+\))/,
  /joinsUntilSweep\+=.{0,300}?\},([\w$]+=new [\w$]+\([\w$]+\),[\w$]+=null)/,
];

export function withRestart(code: string, state = globalState): string {
  const assignments = state.map((pattern) => {
    const found = pattern.exec(code)?.[1];
    if (!found) throw new Error(`the Worker has no ${pattern}; update globalState in build.ts`);
    return found;
  });
  return `${code};export function restart(){${assignments.join(';')}}`;
}

export function clientEntryIn(directory: string): string {
  const entries = readdirSync(join(directory, 'client/entries')).map((file) => `entries/${file}`);
  return ['index.ts', ...entries].map((path) => `export * from './client/${path}';`).join('');
}

/** Code in another directory uses the checkout's dependencies too. */
export function bundleOf(contents: string, resolveDir: string): string {
  const { outputFiles } = buildSync({
    ...workerBuild,
    stdin: { contents, resolveDir },
    nodePaths: [join(workerBuild.absWorkingDir, 'node_modules')],
    minify: true,
  });
  return outputFiles[0]?.text ?? '';
}

function codeOf(part: 'worker' | 'client', version: string): string {
  if (version !== today) return releasedText(`${part}-${version}.js`);
  const root = workerBuild.absWorkingDir;
  const workerEntry = "export * from './src/worker.ts'; export { default } from './src/worker.ts';";
  return bundleOf(part === 'worker' ? workerEntry : clientEntryIn(root), root);
}

const ignore = () => {};
const console = { log: ignore, info: ignore, warn: ignore, error: ignore, debug: ignore };

const commonJsOf = (code: string) =>
  `const { console, Math } = require('globals');${transformSync(code, { format: 'cjs' }).code}`;

/** The timers follow the clock of the latest emulation. */
const load = (bundle: Bundle, math: Math): unknown =>
  bundle({
    require: (name) => (name === 'globals' ? { console, Math: math } : runtime),
    performance: { now: () => Date.now() },
    setTimeout: (...args) => setTimeout(...args),
    clearTimeout: (timer) => clearTimeout(timer),
  });

/** With a random sequence, one more draw in a build would shift all its later pauses. */
const steadyMath = Object.create(Math, { random: { value: () => 0.5 } });
let copies = 0;

export class Build {
  readonly version: string;
  /** The isolate of the objects, and of the requests that prepare and inspect a scenario. */
  readonly members: Worker;
  /** The isolate that serves the program. */
  readonly router: Worker;
  private readonly client: Bundle;

  constructor(version: string) {
    this.version = version;
    const code = commonJsOf(withRestart(codeOf('worker', version)));
    // V8 shares the compiled code of equal sources, which then slow each other down.
    const copy = () => load(compile(`/* ${copies++} */${code}`), Math) as Worker;
    this.client = compile(commonJsOf(codeOf('client', version)));
    const members = copy();
    const RaftNode = members.withProcedures(...Object.values(functionsOf(this.newLibrary())));
    [this.members, this.router] = [{ ...members, RaftNode }, copy()];
  }

  /** Returns the client's exports, as a new process would have them. */
  newLibrary(): Library {
    return load(this.client, steadyMath) as Library;
  }

  get isRecorded(): boolean {
    return this.version !== today;
  }
}
