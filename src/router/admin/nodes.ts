/**
 * GET /admin/nodes: reports which nodes of the cluster are reachable. Unlike /v1/nodes, it wakes no
 * tenant.
 */

import { nodeReportsOf } from '../node-reports.ts';
import { type Call, json } from '../routing/call.ts';

export async function listNodes({ env }: Call): Promise<Response> {
  return json({ nodes: (await nodeReportsOf(env)?.nodes(env)) ?? [] });
}
