/** Stubs for members' objects, used by the router and by other members. */

import { namespaceFor } from '../placement/jurisdiction.ts';
import { type LocationHint, locationOptions } from '../placement/location-hints.ts';
import type { TenantId } from '../protocol/member.ts';
import type { ServerVariables } from '../settings/config.ts';
import { RecentMap } from '../util/recent-map.ts';

export interface StubEnv extends ServerVariables {
  readonly RAFT_NODE: DurableObjectNamespace;
}

export type MemberStub = Pick<DurableObjectStub, 'fetch'>;

/** Stubs that belong to one invocation, and that its calls may use again. */
export interface StubPool {
  stubOf(object: string, create: () => MemberStub): MemberStub;
}

/** The runtime's own retries would send a write twice and hide failures from the caller. */
const noRetries: DurableObjectNamespaceGetDurableObjectOptions = { retry: { maxRetries: 0 } };

/** Each attempt needs a new stub, because a stub stays broken after most exceptions. */
export function newStub(
  env: StubEnv,
  tenant: TenantId,
  name: string,
  hint: LocationHint | null,
): MemberStub {
  const objects = namespaceFor(env.RAFT_NODE, tenant);
  return objects.get(
    idOf(env, objects, name),
    hint === null ? noRetries : { ...noRetries, ...locationOptions(hint) },
  );
}

const idsMax = 1_000;
/** `idFromName` computes two hashes. Unlike a stub, its result may be shared between requests. */
const ids = new WeakMap<object, RecentMap<string, DurableObjectId>>();

/** The name contains the tenant's ID, which determines the jurisdiction of `objects`. */
function idOf({ RAFT_NODE }: StubEnv, objects: DurableObjectNamespace, name: string) {
  const known = ids.get(RAFT_NODE)?.get(name);
  if (known !== undefined) return known;
  const id = objects.idFromName(name);
  ids.set(RAFT_NODE, (ids.get(RAFT_NODE) ?? new RecentMap(idsMax)).set(name, id));
  return id;
}

/** Identifies the namespace, even if instrumentation wraps its binding anew for each request. */
export function namespaceIdOf(env: StubEnv): string {
  return String(idOf(env, env.RAFT_NODE, 'deployment'));
}
