import { build } from 'esbuild';
import { readCompatibility, workerBuild } from '../../../scripts/build-worker.ts';
import type { WorkerCode } from '../../../self-hosted/node/serving/workerd-config.ts';

/** The free plan's limits are the stricter ones in every respect, so they are the default. `LIMITS_PLAN=paid` selects the others. */
export async function limitedWorker(variables: Record<string, string> = {}): Promise<WorkerCode> {
  const plan = process.env.LIMITS_PLAN ?? 'free';
  const { outputFiles } = await build({
    ...workerBuild,
    entryPoints: ['test/e2e/limits/worker.ts'],
    define: { PLAN: JSON.stringify(plan), VARIABLES: JSON.stringify(variables) },
  });
  return { script: outputFiles[0]?.text ?? '', compatibility: await readCompatibility() };
}
