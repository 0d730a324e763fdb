/**
 * The entry point for calls from other nodes (self-hosted/common/nodes.ts), which has its own socket. The caller
 * must know the cluster's secret and address this node, and the slot must be hosted on this node.
 */

import { WorkerEntrypoint } from 'cloudflare:workers';
import { equalBytes } from '../../../src/common/auth/constant-time.ts';
import { parseMemberName, type TenantId } from '../../../src/common/protocol/member.ts';
import { NotSent } from '../../../src/common/protocol/not-sent.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { ownEnv } from '../../../src/entrypoints/config.ts';
import type { RouterEnv, WorkerEnv } from '../../../src/router/env.ts';
import { isDiskFull } from '../../common/disk.ts';
import { listLocalSlots, listLocalTenants } from '../../common/local-tenants.ts';
import {
  adoptList,
  decodeList,
  encodeList,
  hasLeft,
  nodeList,
  nodeOf,
} from '../../common/node-list.ts';
import { nodeLoad } from '../../common/node-load.ts';
import {
  copiesPath,
  memberUrl,
  misdirectedStatus,
  type NodesEnv,
  nodeHeaders,
  pingStatus,
  rebuildPaths,
  rotationPath,
  slotsPath,
  tenantsPath,
} from '../../common/nodes.ts';
import { reportedFilesMax, spareFiles } from '../../common/spare-files.ts';
import { admitNode } from '../endpoints/admit-node.ts';
import { copyVerdictOf } from '../endpoints/copies.ts';
import { beginRebuild, finishRebuild, rebuildState } from '../endpoints/rebuild/cluster.ts';
import { stubOf } from '../stubs.ts';

const encoder = new TextEncoder();

export class PeerDoor extends WorkerEntrypoint<WorkerEnv & NodesEnv> {
  override async fetch(request: Request): Promise<Response> {
    const env = ownEnv(this.env);
    const header = (name: keyof typeof nodeHeaders) => request.headers.get(nodeHeaders[name]) ?? '';
    const { clusterId, clusterSecret, clientUrl, node } = configOf(env);
    const secret = encoder.encode(clusterSecret);
    if (secret.length === 0 || !equalBytes(encoder.encode(header('secret')), secret))
      return admitNode(request, env);
    if (header('nodes') !== '' && !hasLeft(env, header('from')))
      adoptList(env, decodeList(header('nodes')));
    const isForThisNode = header('cluster') === clusterId && header('node') === String(node);
    if (!isForThisNode || hasLeft(env, header('from'))) return this.respond(misdirectedStatus);
    const { url } = request;
    if (header('member') === '') {
      const { pathname } = new URL(url);
      if (pathname === tenantsPath) return Response.json(await listLocalTenants(env));
      if (pathname.startsWith(slotsPath))
        return Response.json(await listLocalSlots(env, pathname.slice(slotsPath.length)));
      if (pathname.startsWith(copiesPath))
        return Response.json(
          await copyVerdictOf(env, pathname.slice(copiesPath.length) as TenantId),
        );
      if (Object.values(rebuildPaths).includes(pathname))
        return Response.json(await rebuild(env, pathname));
      if (url.endsWith(rotationPath) && env.DATA_FILES)
        return env.DATA_FILES.fetch(`http://files${rotationPath}`);
      const disk = isDiskFull() && { [nodeHeaders.diskFull]: 'true' };
      return this.respond(pingStatus, {
        [nodeHeaders.clientUrl]: clientUrl,
        [nodeHeaders.time]: String(dateMs()),
        ...disk,
      });
    }
    const member = parseMemberName(header('member'));
    if (!member || nodeOf(env, member.tenant, member.place) !== node)
      return this.respond(misdirectedStatus);
    const stub = stubOf(env, member.tenant, member.place, null);
    // Nodes that did not know this node when they started call it by its URL.
    const isByUrl = header('from') !== '' && !url.startsWith(memberUrl);
    nodeLoad().measure((probe) => this.ctx.waitUntil(probe));
    const sent = isByUrl
      ? stub.fetch(url.replace(/^https?:\/\/[^/]*/, memberUrl), request)
      : stub.fetch(request);
    const response = sent.then(withLoad);
    return response.catch((error: unknown) => {
      if (!(error instanceof NotSent)) throw error;
      return this.respond(
        misdirectedStatus,
        isDiskFull() ? { [nodeHeaders.diskFull]: 'true' } : {},
      );
    });
  }

  private respond(status: number, headers: Readonly<Record<string, string>> = {}): Response {
    const all = { ...headers, [nodeHeaders.nodes]: encodeList(ownEnv(this.env)) };
    return new Response(null, { status, headers: all });
  }
}

async function rebuild(env: RouterEnv, path: string): Promise<object> {
  if (path === rebuildPaths.state) return rebuildState(env);
  const refusal = await (path === rebuildPaths.begin ? beginRebuild : finishRebuild)(env);
  return { refusal, list: nodeList(env) };
}

/** Adds headers for the caller's router if this node is busy or can open few more files. Otherwise the response is not copied. */
function withLoad(response: Response): Response {
  const { load, isBusy } = nodeLoad();
  const { own: files } = spareFiles();
  if (!isBusy && files > reportedFilesMax) return response;
  const copy = new Response(response.body, response);
  if (isBusy) copy.headers.set(nodeHeaders.load, load.toFixed(2));
  if (files <= reportedFilesMax) copy.headers.set(nodeHeaders.spareFiles, String(files));
  return copy;
}
