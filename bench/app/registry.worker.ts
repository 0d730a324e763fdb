/** A Worker that reads, writes and backs up the registry directly (registry.ts). */
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { type RegistryProgress, saveRegistry } from '../../src/control/backups/registry-save.ts';
import { Retention } from '../../src/control/backups/retention.ts';
import type { ControlEnv } from '../../src/control/env.ts';
import { type ControlContext, commit, readRow } from '../../src/control/registry.ts';
import { ownEnv } from '../../src/entrypoints/config.ts';
import { startDeadline } from '../../src/group/deadline.ts';

const task = {
  ifChanged: 'everything',
  isAudit: false,
  retention: new Retention(null, null),
} as const;
/** As long as a step of a job. */
const stepMs = 25_000;

const routes: Record<string, (context: ControlContext, body: never) => Promise<unknown>> = {
  '/read': async (context, key: string) => (await readRow(context, key))?.text ?? null,
  '/write': (context, put: [string, string][]) =>
    commit(context, { unchanged: [], put, drop: [] }).then(Number),
  '/save': (context, from: RegistryProgress | null) =>
    saveRegistry(context, task, from ?? undefined),
};

export default {
  async fetch(request: Request, env: ControlEnv): Promise<Response> {
    const context = { env: ownEnv(env), deadline: startDeadline(stepMs, steadyMs()) };
    const route = routes[new URL(request.url).pathname];
    return Response.json(await route?.(context, (await request.json()) as never));
  },
};
