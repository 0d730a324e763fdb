/**
 * A WebSocket to one member of the group, for the watches of one client. It goes to the leader if
 * that is known, because the leader has new events first. Any member would do.
 */

import { create } from '@bufbuild/protobuf';
import { steadyMs } from '../../api/clock.ts';
import { PingSchema } from '../../api/gen/member_pb.js';
import { memberPaths, type TenantId } from '../../api/member.ts';
import { askGroup } from '../ask.ts';
import { nobody } from '../credentials.ts';
import { startDeadline, within } from '../deadline.ts';
import type { GroupEnv } from '../env.ts';
import { groupOf } from '../group.ts';
import { memberStub } from '../post.ts';

const openWithinMs = 5_000;
const firstPlace = 1;

/**
 * The socket is not accepted yet. `look`: find the leader first. That also founds the group of a
 * tenant that has none. Null: no member serves watches at the moment.
 */
export async function openMemberSocket(
  env: GroupEnv,
  tenant: TenantId,
  look: boolean,
): Promise<WebSocket | null> {
  const group = groupOf(tenant);
  const { hint } = group;
  let leader: number | undefined;
  if (look || hint === null || hint.suspect) {
    const op = { case: 'ping', value: create(PingSchema) } as const;
    const deadline = startDeadline(openWithinMs, steadyMs());
    const answer = await askGroup({ env, tenant, kind: 'read', op, credentials: nobody, deadline });
    if (!answer.ok) return null;
    leader = answer.servedBy?.place;
  }
  const place = group.hint?.place ?? firstPlace;
  if (leader === undefined || leader === place) return open(env, tenant, place);
  // The router could not reach the leader a moment ago, and another member relays. That member may
  // lag far behind, so the leader is tried first all the same.
  return (await open(env, tenant, leader)) ?? open(env, tenant, place);
}

async function open(env: GroupEnv, tenant: TenantId, place: number): Promise<WebSocket | null> {
  const opening = memberStub(env, tenant, place).fetch(memberPaths.watch, {
    headers: { upgrade: 'websocket' },
  });
  try {
    return (await within(openWithinMs, () => opening)).webSocket ?? null;
  } catch {
    // Nobody waits for a socket that opens later, and the member would keep it open.
    opening.then(({ webSocket }) => abandon(webSocket)).catch(() => {});
    // The member is aborted, overloaded or unreachable. The next attempt looks for another one.
    return null;
  }
}

function abandon(socket: WebSocket | null): void {
  socket?.accept();
  socket?.close(1000, 'nobody waits for it any more');
}
