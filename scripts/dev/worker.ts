/**
 * The Worker under `npm start`: src/index.ts, and the routes below /dev/. Nothing in src imports this file, so no
 * variable can enable these routes in a deployment, in the package or in `quorate serve`.
 */
import { configOf } from '../../src/common/settings/config.ts';
import { ownEnv } from '../../src/entrypoints/config.ts';
import worker, { RaftNode as DeployedNode } from '../../src/index.ts';
import type { DurableObjectSql } from '../../src/node-do/storage/do-sql.ts';
import { hasSchema } from '../../src/node-do/storage/schema.ts';
import type { WorkerEnv } from '../../src/router/env.ts';
import { skipBody } from '../../src/router/http/upload.ts';
import { takeAway } from './away.ts';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the classes here
export { DiskDoor, KV, PeerDoor } from '../../src/index.ts';

export class RaftNode extends DeployedNode {
  protected override acceptsFaults(): boolean {
    return true;
  }

  /** A local member that exists without a region is not at risk for that. */
  protected override hasRegions(sql: DurableObjectSql): boolean {
    return !hasSchema(sql) || this.ownRegion() !== null;
  }
}

/** The attribute tells the console that these routes exist. */
async function markConsole(page: Response): Promise<Response> {
  if (!page.ok) return page;
  return new Response((await page.text()).replace('<html', '<html data-dev'), page);
}

// biome-ignore lint/style/noDefaultExport: the runtime requires it
export default {
  ...worker,
  fetch(request: Request, env: WorkerEnv, ctx: ExecutionContext): Response | Promise<Response> {
    const { pathname } = new URL(request.url);
    const serve = (inner: Request) => worker.fetch(inner, env, ctx);
    if (pathname === '/dev/ready') {
      // Only the Worker knows this setting, because Wrangler also reads .dev.vars.
      const { hasConsole } = configOf(ownEnv(env));
      return Response.json({ hasConsole });
    }
    if (pathname.startsWith('/dev/away'))
      return takeAway(request, ownEnv(env), serve, (work) => ctx.waitUntil(work)).then((response) =>
        skipBody(request, response),
      );
    const response = serve(request);
    return pathname === '/console/' ? Promise.resolve(response).then(markConsole) : response;
  },
};
