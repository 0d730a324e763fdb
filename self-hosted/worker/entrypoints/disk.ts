/**
 * The entry point for `quorate serve`, on a private socket. It receives that process's reports, such as those about
 * the disk, and the client requests that it relays as frames (src/router/README.md#frames-and-options).
 */

import { WorkerEntrypoint } from 'cloudflare:workers';
import { addEtcdRoutes } from '../../../etcd/worker/routes.ts';
import { backlogPath, framesPath } from '../../../src/common/protocol/encoding/relay-frames.ts';
import { memberPaths } from '../../../src/common/protocol/member.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { ownEnv } from '../../../src/entrypoints/config.ts';
import { fetchHandlerAt } from '../../../src/entrypoints/fetch.ts';
import type { WorkerEnv } from '../../../src/router/env.ts';
import { databaseRoom } from '../../common/database-room.ts';
import { type DiskSpace, diskPaths, setDiskSpace } from '../../common/disk.ts';
import { listLocalSlots } from '../../common/local-tenants.ts';
import { nodeOf } from '../../common/node-list.ts';
import { type FilesReport, spareFiles } from '../../common/spare-files.ts';
import { serveFrames } from '../endpoints/frames.ts';
import { recordOutage } from '../endpoints/outage-alerts.ts';
import { recordBacklog } from '../endpoints/relay-refusals.ts';
import { closeAllSockets } from '../member/open-sockets.ts';
import { stubOf } from '../stubs.ts';

let serve: ReturnType<typeof fetchHandlerAt> | undefined;

export class DiskDoor extends WorkerEntrypoint<WorkerEnv> {
  override async fetch(request: Request): Promise<Response> {
    const env = ownEnv(this.env);
    const { pathname } = new URL(request.url);
    if (pathname === framesPath)
      return serveFrames(request, this.ctx, (framed, ctx) => {
        serve ??= fetchHandlerAt('', { addApi: addEtcdRoutes });
        return serve(framed, env, ctx);
      });
    if (pathname === diskPaths.outage) {
      const isDone = await recordOutage(env, await request.json());
      return new Response(null, { status: isDone ? 204 : 503 });
    }
    if (pathname === backlogPath) await recordBacklog(env, await request.json());
    else if (pathname === diskPaths.resume) await this.resumeMembers();
    else if (pathname === diskPaths.files) {
      const report = (await request.json()) as FilesReport;
      spareFiles().own = report.spare;
      databaseRoom().record(report);
    } else if (pathname === diskPaths.stopping) {
      // The body never arrives if the parent process is killed.
      if (await request.json().catch(() => false)) closeAllSockets();
    } else setDiskSpace((await request.json()) as DiskSpace);
    return new Response(null, { status: 204 });
  }

  /** Wakes one member at a time, so that client requests are served meanwhile. */
  private async resumeMembers(): Promise<void> {
    const env = ownEnv(this.env);
    for (const slot of await listLocalSlots(env)) {
      const node = nodeOf(env, slot.tenant, slot.place);
      if (node !== null && node !== configOf(env).node) continue;
      // One member's failure must not keep the others asleep.
      await stubOf(env, slot.tenant, slot.place, null)
        .fetch(memberPaths.resume, { method: 'POST' })
        .catch(() => {});
    }
  }
}
