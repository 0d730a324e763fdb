/** Receives the reports of `quorate serve` about the disk (common/cluster/disk.ts), on a private socket. */

import { WorkerEntrypoint } from 'cloudflare:workers';
import { databaseRoom } from '../../common/cluster/database-room.ts';
import { type DiskSpace, diskPaths, setDiskSpace } from '../../common/cluster/disk.ts';
import { listLocalSlots } from '../../common/cluster/local-tenants.ts';
import { nodeOf } from '../../common/cluster/node-list.ts';
import type { NodesEnv } from '../../common/cluster/nodes.ts';
import { type FilesReport, spareFiles } from '../../common/cluster/spare-files.ts';
import { memberPaths } from '../../common/protocol/member.ts';
import { configOf, readEnv } from '../../common/settings/config.ts';
import { closeAllSockets } from '../member/open-sockets.ts';
import { stubOf } from '../stubs.ts';

export class DiskDoorBase extends WorkerEntrypoint<NodesEnv> {
  override async fetch(request: Request): Promise<Response> {
    const { pathname } = new URL(request.url);
    if (pathname === diskPaths.resume) await this.resumeMembers();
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
    const env = readEnv(this.env);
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
