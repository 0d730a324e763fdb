/** The routing for an env that a test builds itself, without an entry point. */
import { configOf, isSelfHosted } from '../../src/common/settings/config.ts';
import type { GroupEnv } from '../../src/group/env.ts';
import { cloudflareRouting } from '../../src/group/routing.ts';
import { nodeRouting } from '../../src/self-hosted/routing/routing.ts';

type Method = (first: GroupEnv | { env: GroupEnv }, ...rest: unknown[]) => unknown;

function forward(name: keyof typeof nodeRouting): Method {
  return (first, ...rest) => {
    const env = 'env' in first ? first.env : first;
    const isNode = isSelfHosted(env) || configOf(env).nodes !== undefined;
    return ((isNode ? nodeRouting : cloudflareRouting)[name] as Method)(first, ...rest);
  };
}

/** Chooses for each call, because tests copy an env and add variables to it. A list of nodes implies self-hosting. */
export const routing = Object.fromEntries(
  Object.keys(cloudflareRouting).map((name) => [name, forward(name as keyof typeof nodeRouting)]),
) as unknown as GroupEnv['routing'];
