/** True if a leader with a quorum answers. This wakes a group that rests. */

import { create } from '@bufbuild/protobuf';
import { steadyMs } from '../api/clock.ts';
import { PingSchema } from '../api/gen/member_pb.js';
import type { TenantId } from '../api/member.ts';
import { nobody } from '../router/auth/credentials.ts';
import type { RouterEnv } from '../router/env.ts';
import { startDeadline } from './deadline.ts';
import { askGroup } from './ask.ts';

const askWithinMs = 5_000;

export async function hasLeader(
  env: RouterEnv,
  tenant: TenantId,
  withinMs = askWithinMs,
): Promise<boolean> {
  const op = { case: 'ping', value: create(PingSchema) } as const;
  const deadline = startDeadline(withinMs, steadyMs());
  return (await askGroup({ env, tenant, kind: 'read', op, credentials: nobody, deadline })).ok;
}
