/**
 * Finds the group that has replaced another one, without the registry. A replaced group names its
 * successor, and so do its tombstones after it has been purged.
 *
 * The result is only a hint. A group is named only after its predecessor has committed a fence, and
 * refuses requests once it has been replaced itself (consensus-rules.md 16).
 */
import type { TenantId } from '../common/protocol/member.ts';
import type { GroupEnv } from './env.ts';
import { type GroupStatus, groupStatus, isOpen, replacedBy } from './status.ts';

/**
 * The open group that `id` leads to, which may be `id` itself. Null if none is found. It founds no group.
 * `checkSuccessor` may throw to end the search.
 */
export async function followSuccessors(
  env: GroupEnv,
  id: TenantId,
  checkSuccessor?: (status: GroupStatus) => void,
): Promise<TenantId | null> {
  const visited = new Set<TenantId>();
  for (let next: TenantId | undefined = id; next !== undefined && !visited.has(next);) {
    visited.add(next);
    const status = await groupStatus(env, next);
    if (next !== id) checkSuccessor?.(status);
    if (isOpen(status)) return next;
    next = replacedBy(status);
  }
  return null;
}
