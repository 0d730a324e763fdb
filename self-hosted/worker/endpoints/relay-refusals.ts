/** Counts the requests that the shared port's relay has refused. The relay knows a request's head, but not its tenant. */

import type { BacklogReport } from '../../../src/common/protocol/encoding/relay-frames.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { admit, type Serve } from '../../../src/router/admission.ts';
import { presentedCredentials } from '../../../src/router/auth/token-format.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { siteOf } from '../../../src/router/http/path.ts';
import { restCalls } from '../../../src/router/surfaces.ts';
import { gate } from '../routing/admission/gate.ts';

export async function recordBacklog(env: RouterEnv, report: BacklogReport): Promise<void> {
  gate().waitingInRelay = report.waiting;
  const counting = report.refusals.map(async ([[, target, headers], count]) => {
    // The query is dropped, so that no ticket is redeemed.
    const request = new Request(`http://${headers.host}${target.split('?')[0]}`, { headers });
    const site = siteOf(request.url, '', configOf(env).tenantHost);
    const presented = presentedCredentials(request);
    const record: Serve = (_, tenant) => {
      gate().countRefusals(tenant, count);
      return new Response();
    };
    await admit(restCalls, record, { request, env, options: {}, site, presented, ctx: undefined });
  });
  // A request with an invalid host or token belongs to no tenant.
  await Promise.allSettled(counting);
}
