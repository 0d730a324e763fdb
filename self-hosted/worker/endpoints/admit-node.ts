/**
 * The peer route for joining nodes (self-hosted/node/serving/joining.ts). A node that was added with `member add`
 * requests the cluster secret here, and reports when it has stored it. Unexpected nodes are
 * refused, and so are callers that do not listen at the added URL. A node that restarts requests the
 * newest node list.
 */

import { equalBytes } from '../../../src/common/auth/constant-time.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { abortAfter } from '../../../src/common/util/abort-after.ts';
import { RegistryError } from '../../../src/control/registry.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import type { NodesEnv } from '../../common/nodes.ts';
import { proofRefusal, proofTimeoutMs } from '../../common/url-proof.ts';
import { changeNodes, newestNodes, withJoinedNode } from '../control/change.ts';

export const joiningPath = '/joining';
const timeoutMs = 10_000;
const bytesMax = 10_000;
const encoder = new TextEncoder();

interface JoinRequest {
  readonly name: string;
  readonly url: string;
  readonly token: string;
  /**
   * True if the operator gave the node no cluster token, which `member add` does not print either.
   */
  readonly takesToken?: boolean;
  /** Empty if the node does not have the secret yet. */
  readonly secret: string;
  /** Stands in for the secret (self-hosted/common/url-proof.ts). */
  readonly proof?: unknown;
  /** True once the node has stored the secret on disk and starts serving. */
  readonly isReady: boolean;
}

export async function admitNode(request: Request, env: RouterEnv): Promise<Response> {
  const joinRequest = await readJoinRequest(request);
  if (joinRequest === null) return new Response(null, { status: 403 });
  const { name, url, token, takesToken = false, secret, proof, isReady } = joinRequest;
  const clusterSecret = configOf(env).clusterSecret;
  const hasSecret = equalBytes(encoder.encode(secret), encoder.encode(clusterSecret));
  if (secret !== '' && !hasSecret) return refusal(403, 'the cluster secret does not match');
  if (token !== configOf(env).clusterToken && !takesToken)
    return refusal(409, "--initial-cluster-token does not match the cluster's");
  const context = { env, deadline: startDeadline(timeoutMs, steadyMs()) };
  try {
    let list = await newestNodes(context);
    const node = list.nodes.find((candidate) => candidate.url === url);
    const hasJoined = node !== undefined && node.name !== '';
    if (!node || (hasJoined && !(hasSecret && node.name === name)))
      return refusal(
        409,
        `the cluster does not expect a node at ${url}; run quorate nodes add first`,
      );
    if (list.nodes.some((candidate) => candidate.name === name && candidate !== node))
      return refusal(409, `another node is already named ${name}`);
    if (!hasSecret && !configOf(env).peersHaveCertificates) {
      const refused = await proofRefusal(node.url, proof, (to) => fetchJson(env, to));
      if (refused) return refusal(...refused);
    }
    if (isReady && hasSecret && !hasJoined)
      list = await changeNodes(context, withJoinedNode(node, name));
    const { clusterId: id, clusterToken } = configOf(env);
    return Response.json({
      id,
      token: clusterToken,
      secret: clusterSecret,
      number: node.number,
      ...list,
    });
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    return refusal(503, error.message);
  }
}

function fetchJson({ NETWORK }: NodesEnv, url: string): Promise<unknown> {
  return abortAfter(proofTimeoutMs, async (signal) => {
    const response = await NETWORK?.fetch(url, { method: 'POST', redirect: 'manual', signal });
    return response?.json();
  });
}

function refusal(status: number, detail: string): Response {
  return Response.json({ detail }, { status });
}

async function readJoinRequest(request: Request): Promise<JoinRequest | null> {
  if (new URL(request.url).pathname !== joiningPath || request.method !== 'POST') return null;
  if (!(Number(request.headers.get('content-length') ?? bytesMax) < bytesMax)) return null;
  try {
    const body = (await request.json()) as Partial<JoinRequest> | null;
    const fields = [body?.name, body?.url, body?.token, body?.secret ?? ''];
    if (!fields.every((field) => typeof field === 'string')) return null;
    return { secret: '', isReady: false, ...(body as Pick<JoinRequest, 'name' | 'url' | 'token'>) };
  } catch {
    return null;
  }
}
