/** The routing for an env that a test builds itself, without an entry point. */

import type { NodesEnv } from '../../self-hosted/common/nodes.ts';
import { nodeRouting } from '../../self-hosted/worker/parts/node-routing.ts';
import { configOf, isSelfHosted } from '../../src/common/settings/config.ts';
import type { GroupEnv } from '../../src/group/env.ts';
import { cloudflareRouting } from '../../src/group/routing.ts';
import type { RouterEnv } from '../../src/router/env.ts';

/** The env of a router that may be a self-hosted node's. */
export type AnyEnv = RouterEnv & NodesEnv;

type Method = (first?: GroupEnv | { env: GroupEnv }, ...rest: unknown[]) => unknown;

/** A method that Cloudflare lacks returns undefined there, as `routing.part?.method()` does. */
function forward(onNode: Method, onCloudflare: Method | undefined): Method {
  return (first, ...rest) => {
    const env = first && 'env' in first ? first.env : first;
    const isNode = !env || isSelfHosted(env) || configOf(env).nodes !== undefined;
    return (isNode ? onNode : onCloudflare)?.(first, ...rest);
  };
}

function forwardAll(onNode: object, onCloudflare: object = {}): object {
  return Object.fromEntries(
    Object.entries(onNode).map(([name, member]) => {
      const wrap = typeof member === 'function' ? forward : forwardAll;
      return [name, wrap(member, Reflect.get(onCloudflare, name))];
    }),
  );
}

/** Chooses for each call, because tests copy an env and add variables to it. A list of nodes implies self-hosting. */
export const routing = forwardAll(nodeRouting, cloudflareRouting) as GroupEnv['routing'];
