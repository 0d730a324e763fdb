/**
 * A node that was added with `member add` asks for the secret, and says when it has kept it
 * (serving/joining.ts). Whoever is not expected gets nothing. A node that comes back asks for the newest
 * list of nodes.
 */
import { steadyMs } from '../../api/clock.ts';
import { equalBytes } from '../../api/constant-time.ts';
import { changeNodes, joining, newestNodes } from '../../control/nodes/change.ts';
import { RegistryError } from '../../control/registry.ts';
import { startDeadline } from '../../group/deadline.ts';
import type { RouterEnv } from '../env.ts';

export const joiningPath = '/joining';
const workMs = 10_000;
const bytesMax = 10_000;
const encoder = new TextEncoder();

interface Asked {
  readonly name: string;
  readonly url: string;
  readonly token: string;
  /** The node's operator has named no token. `member add` does not print it either. */
  readonly takesToken?: boolean;
  /** Empty: the node does not know it yet. */
  readonly secret: string;
  /** The node has the secret on its disk, and begins to serve. */
  readonly isReady: boolean;
}

export async function admitNode(request: Request, env: RouterEnv): Promise<Response> {
  const asked = await questionIn(request);
  if (asked === null) return new Response(null, { status: 403 });
  const { name, url, token, takesToken = false, secret, isReady } = asked;
  const own = env.CLUSTER_SECRET ?? '';
  const isKnown = equalBytes(encoder.encode(secret), encoder.encode(own));
  if (secret !== '' && !isKnown) return refusal(403, 'the cluster secret does not match');
  if (token !== env.CLUSTER_TOKEN && !takesToken)
    return refusal(409, "--initial-cluster-token does not match the cluster's");
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  try {
    let list = await newestNodes(context);
    const node = list.nodes.find((one) => one.url === url);
    const hasJoined = node !== undefined && node.name !== '';
    if (!node || (hasJoined && !(isKnown && node.name === name)))
      return refusal(
        409,
        `the cluster does not expect a node at ${url}; run etcdctl member add first`,
      );
    if (list.nodes.some((one) => one.name === name && one !== node))
      return refusal(409, `another node is already named ${name}`);
    if (isReady && isKnown && !hasJoined) list = await changeNodes(context, joining(node, name));
    const { CLUSTER_ID: id, CLUSTER_TOKEN: known } = env;
    return Response.json({ id, token: known, secret: own, number: node.number, ...list });
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    return refusal(503, error.message);
  }
}

function refusal(status: number, detail: string): Response {
  return Response.json({ detail }, { status });
}

async function questionIn(request: Request): Promise<Asked | null> {
  if (new URL(request.url).pathname !== joiningPath || request.method !== 'POST') return null;
  if (!(Number(request.headers.get('content-length') ?? bytesMax) < bytesMax)) return null;
  try {
    const said = (await request.json()) as Partial<Asked> | null;
    const texts = [said?.name, said?.url, said?.token, said?.secret ?? ''];
    if (!texts.every((text) => typeof text === 'string')) return null;
    return { secret: '', isReady: false, ...(said as Pick<Asked, 'name' | 'url' | 'token'>) };
  } catch {
    return null;
  }
}
