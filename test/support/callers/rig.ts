/**
 * Runs programs that call Quorate from a Worker, and makes them fail at each of their calls in turn.
 * A program is an exported function `(caller, args)` of a module that runs in workerd (worker.ts).
 */
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { connect } from '../../../client/index.ts';
import { readCompatibility, workerBuild } from '../../../scripts/build-worker.ts';
import type { Fault, Report, Run, RunOptions } from './types.ts';

export const faultKinds = ['disconnect', 'waitUntil', 'reset', 'loss', 'subrequests'] as const;

export type Rig = Awaited<ReturnType<typeof startRig>>;

/** `programs` is the module's path from the project's root. The caller must stop the rig. */
export async function startRig(programs: string, variables: Readonly<Record<string, string>> = {}) {
  const contents = `import * as programs from ${JSON.stringify(`./${programs}`)};
    import { handlerFor } from './test/support/callers/worker.ts';
    export { CallerObject } from './test/support/callers/worker.ts';
    export { KV, RaftNode } from './src/index.ts';
    export default handlerFor(programs);`;
  const stdin = { contents, resolveDir: workerBuild.absWorkingDir };
  const { outputFiles } = await build({ ...workerBuild, stdin });
  const { date, flags } = await readCompatibility();
  const logs: string[] = [];
  const miniflare = new Miniflare(
    convertV4MiniflareOptions({
      name: 'rig',
      modules: [{ type: 'ESModule', path: 'rig.js', contents: outputFiles[0]?.text ?? '' }],
      compatibilityDate: date,
      compatibilityFlags: [...flags, 'nodejs_als'],
      cf: false,
      handleStructuredLogs: ({ message }: { message: string }) => void logs.push(message),
      bindings: { OPEN_DEFAULT: 'true', CHAOS: 'true', ...variables },
      serviceBindings: { SELF: 'rig', KV: { name: 'rig', entrypoint: 'KV' } },
      durableObjects: {
        RAFT_NODE: { className: 'RaftNode', useSQLite: true },
        CALLER: { className: 'CallerObject', useSQLite: true },
      },
    }),
  );
  const url = (await miniflare.ready).origin;
  const db = connect(url);
  await db.put('ready', 'yes', { once: true, timeout: '60s' });

  /** Starts the callers at the same time, in this order. */
  async function runTogether(runs: readonly Run[]): Promise<Report[]> {
    const response = await fetch(`${url}/rig`, { method: 'POST', body: JSON.stringify(runs) });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  }

  const run = async (program: string, args: unknown = null, options: RunOptions = {}) =>
    (await runTogether([{ program, args, ...options }]))[0] as Report;
  return { url, db, logs, run, runTogether, stop: () => miniflare.dispose() };
}

/**
 * Calls `attempt` with a fault before and after call 1, 2 and so on, until the program finishes
 * without reaching its fault. `attempt` checks the consequences, and returns that caller's report.
 */
export async function atEachCall(
  kind: Fault['kind'],
  attempt: (fault: Fault) => Promise<Report>,
): Promise<void> {
  for (let call = 1; ; call++)
    for (const when of ['before', 'after'] as const) {
      if (kind === 'subrequests' && when === 'after') continue;
      const { isStruck } = await attempt({ kind, call, when }).catch((cause) => {
        throw new Error(`failed with the fault "${kind}" ${when} call ${call}`, { cause });
      });
      if (isStruck || when === 'after') continue;
      if (call === 1) throw new Error('the program made no call');
      return;
    }
}
