/** Prepares the env of each entry point, and chooses the platform for it. */

import { perEnv, readEnv } from '../common/settings/config.ts';
import type { GroupEnv } from '../group/env.ts';
import { cloudflareRouting } from '../group/routing.ts';
import { cloudflareHosting, type HostingOf } from '../node-do/slot/hosting.ts';

type Routed = Pick<GroupEnv, 'routing' | 'nodeName'>;

/** Everything that differs between Cloudflare and a self-hosted server. */
interface Deployment {
  readonly routing: GroupEnv['routing'];
  readonly hosting: HostingOf;
  nodeName(env: object): string | undefined;
}

const cloudflare: Deployment = {
  routing: cloudflareRouting,
  hosting: cloudflareHosting,
  nodeName: () => undefined,
};

let nodesOf: (env: object) => Deployment | undefined = () => undefined;

/** Adds self-hosting to this Worker. `of` returns undefined for an env that is not a self-hosted server's. */
export function useNodes(of: typeof nodesOf): void {
  nodesOf = of;
}

export const deploymentOf = (env: object): Deployment => nodesOf(env) ?? cloudflare;

const withRouting = perEnv((env: object): Routed => {
  const { routing, nodeName } = deploymentOf(env);
  return { ...env, routing, nodeName: () => nodeName(env) };
});

/** Returns Quorate's part of a Worker's `env`, with its routing. The same values give the same object. */
export function ownEnv<Own extends object>(env?: Own): Own & Routed {
  const own: Partial<Routed> = readEnv(env);
  return (own.routing === deploymentOf(own).routing ? own : withRouting(own)) as Own & Routed;
}
