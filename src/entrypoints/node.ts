/**
 * The entry point for calls from other nodes, as it is deployed. A new node requests the cluster's
 * secret here, and only the router can look up whether that node is expected, so this file joins
 * the two.
 */

import { diskPaths } from '../common/cluster/disk.ts';
import { nodeList } from '../common/cluster/node-list.ts';
import { type CopyVerdict, rebuildPaths } from '../common/cluster/nodes.ts';
import type { TenantId } from '../common/protocol/member.ts';
import { backlogPath, framesPath } from '../common/wire/relay-frames.ts';
import { fetchHandlerAt } from '../router/entry.ts';
import type { WorkerEnv } from '../router/env.ts';
import { admitNode } from '../self-hosted/endpoints/admit-node.ts';
import { copyVerdictOf } from '../self-hosted/endpoints/copies.ts';
import { DiskDoorBase } from '../self-hosted/endpoints/disk-entrypoint.ts';
import { serveFrames } from '../self-hosted/endpoints/frames.ts';
import { recordOutage } from '../self-hosted/endpoints/outage-alerts.ts';
import { PeerDoorBase } from '../self-hosted/endpoints/peer-entrypoint.ts';
import {
  beginRebuild,
  finishRebuild,
  rebuildState,
} from '../self-hosted/endpoints/rebuild/cluster.ts';
import { recordBacklog } from '../self-hosted/endpoints/relay-refusals.ts';
import { ownEnv } from './config.ts';

export class PeerDoor extends PeerDoorBase<WorkerEnv> {
  protected override admit(request: Request): Promise<Response> {
    return admitNode(request, ownEnv(this.env));
  }

  protected override async rebuild(path: string): Promise<object> {
    const env = ownEnv(this.env);
    if (path === rebuildPaths.state) return rebuildState(env);
    const refusal = await (path === rebuildPaths.begin ? beginRebuild : finishRebuild)(env);
    return { refusal, list: nodeList(env) };
  }

  protected override copyVerdict(tenant: TenantId): Promise<CopyVerdict> {
    return copyVerdictOf(ownEnv(this.env), tenant);
  }
}

let serve: ReturnType<typeof fetchHandlerAt> | undefined;

/** Only `quorate serve` can reach this entry point, so it also takes the relay's frames. */
export class DiskDoor extends DiskDoorBase {
  override async fetch(request: Request): Promise<Response> {
    const env = ownEnv(this.env as WorkerEnv);
    if (request.url.endsWith(diskPaths.outage)) {
      const isDone = await recordOutage(env, await request.json());
      return new Response(null, { status: isDone ? 204 : 503 });
    }
    if (request.url.endsWith(backlogPath)) {
      await recordBacklog(env, await request.json());
      return new Response(null, { status: 204 });
    }
    if (!request.url.endsWith(framesPath)) return super.fetch(request);
    return serveFrames(request, this.ctx, (framed, ctx) => {
      serve ??= fetchHandlerAt('');
      return serve(framed, env, ctx);
    });
  }
}
