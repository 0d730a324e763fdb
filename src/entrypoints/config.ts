/** Prepares the env of each entry point, and chooses the routing for it. member.ts chooses a member's hosting. */

import { ownNodeName } from '../common/cluster/node-list.ts';
import { isSelfHosted, perEnv, readEnv } from '../common/settings/config.ts';
import type { GroupEnv } from '../group/env.ts';
import { cloudflareRouting } from '../group/routing.ts';
import { nodeRouting } from '../self-hosted/routing/routing.ts';

type Routed = Pick<GroupEnv, 'routing' | 'nodeName'>;

const routingOf = (env: object) => (isSelfHosted(env) ? nodeRouting : cloudflareRouting);
const withRouting = perEnv(
  (env: object): Routed => ({ ...env, routing: routingOf(env), nodeName: () => ownNodeName(env) }),
);

/** Returns Quorate's part of a Worker's `env`, with its routing. The same values give the same object. */
export function ownEnv<Own extends object>(env?: Own): Own & Routed {
  const own: Partial<Routed> = readEnv(env);
  return (own.routing === routingOf(own) ? own : withRouting(own)) as Own & Routed;
}
