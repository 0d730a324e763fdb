/**
 * GET /v1/nodes: reports whether any single self-hosted node can be stopped safely now
 * (docs/operate/managing-nodes.md). With a tenant's token, it checks only that tenant.
 */

import { spelled } from '../../../common/settings/variable-names.ts';
import { isCluster } from '../../../group/env.ts';
import { certificateOf } from '../../auth/certificates.ts';
import { isCustomer } from '../../auth/credentials.ts';
import { nodeReportsOf } from '../../node-reports.ts';
import { type Call, checkCaller, json } from '../../routing/call.ts';
import { problem } from '../../routing/problems.ts';

const headers = { 'cache-control': 'no-store, no-transform' };

export async function nodes(call: Call): Promise<Response> {
  const { request, env, credentials } = call;
  if (certificateOf(request, env)?.selector)
    return problem(
      'permission-denied',
      `this requires ${spelled('API_TOKEN')} and a certificate without an OU`,
    );
  const reports = nodeReportsOf(env);
  if (!reports || !isCluster(env))
    return problem('not-found', 'this deployment is not a multi-node cluster');
  const tenant = isCustomer(credentials) ? call.tenant : undefined;
  // Only the tenant's members know whether its token was revoked.
  if (tenant) await checkCaller(call);
  const { risk, nodes } = await reports.health(env, tenant);
  return json({ redundant: risk === null, risk, nodes, only_tenant: tenant }, headers);
}
