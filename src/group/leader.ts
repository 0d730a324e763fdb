/** Checks whether a leader with a quorum replies. This wakes an idle group. */

import { create } from '@bufbuild/protobuf';
import { PingSchema } from '../common/gen/member_pb.js';
import type { TenantId } from '../common/protocol/member.ts';
import { steadyMs } from '../common/runtime/clock.ts';
import { anonymous } from './credentials.ts';
import { startDeadline } from './deadline.ts';
import type { GroupEnv } from './env.ts';
import { sendToGroup } from './send.ts';

const pingTimeoutMs = 5_000;

export async function hasLeader(
  env: GroupEnv,
  tenant: TenantId,
  withinMs = pingTimeoutMs,
): Promise<boolean> {
  const op = { case: 'ping', value: create(PingSchema) } as const;
  const deadline = startDeadline(withinMs, steadyMs());
  return (await sendToGroup({ env, tenant, kind: 'read', op, credentials: anonymous, deadline }))
    .ok;
}
