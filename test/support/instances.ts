/** Stops the instances of one tenant's members in the Workers Vitest plugin. */
import { env, evictDurableObject, runInDurableObject } from 'cloudflare:test';
import { memberName } from '../../src/common/protocol/member.ts';
import type { RaftNodeBase } from '../../src/node-do/raft-node.ts';

const namespace = (env as unknown as { RAFT_NODE: DurableObjectNamespace<RaftNodeBase> }).RAFT_NODE;

const stubsOf = (tenant: string, slots: readonly number[]) =>
  slots.map((slot) => namespace.get(namespace.idFromName(memberName(tenant, slot))));

/** Evicts the members once their requests have finished, as the platform does with idle objects. */
export async function evict(tenant: string, slots: readonly number[] = [1, 2, 3]): Promise<void> {
  await Promise.all(
    stubsOf(tenant, slots).map((stub) =>
      evictDurableObject(stub).catch((error: unknown) => {
        if (!/not (?:currently )?running/.test(String(error))) throw error;
      }),
    ),
  );
}

/** Aborts the members immediately, in the middle of their work. */
export async function crash(tenant: string, slots: readonly number[] = [1, 2, 3]): Promise<void> {
  await Promise.all(
    stubsOf(tenant, slots).map((stub) =>
      runInDurableObject(stub, (_, state) => state.abort('crash')).catch(() => null),
    ),
  );
}
