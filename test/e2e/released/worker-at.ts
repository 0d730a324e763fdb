/** Builds a Worker whose clock starts at another time, so that a recording behaves as it did when it was made. */
import { build } from 'esbuild';
import { readCompatibility, workerBuild } from '../../../scripts/build-worker.ts';
import type { WorkerCode } from '../../../self-hosted/node/serving/workerd-config.ts';

/** `source` declares the class `Member` and the handler `router`. Its imports are relative to `checkout`. */
export async function workerAt(
  timeMs: number,
  source: string,
  checkout: string = workerBuild.absWorkingDir,
): Promise<WorkerCode> {
  const contents = `${source}
    const [now, ageMs] = [Date.now, ${Date.now() - timeMs}];
    Date.now = () => now() - ageMs;
    export class RaftNode extends Member {
      constructor(ctx, env) {
        const setAlarm = ctx.storage.setAlarm.bind(ctx.storage);
        ctx.storage.setAlarm = (atMs, options) => setAlarm(atMs + ageMs, options);
        super(ctx, env);
      }
    }
    export default router;`;
  const stdin = { contents, resolveDir: checkout };
  const { outputFiles } = await build({ ...workerBuild, absWorkingDir: checkout, stdin });
  return { script: outputFiles[0]?.text ?? '', compatibility: await readCompatibility() };
}
