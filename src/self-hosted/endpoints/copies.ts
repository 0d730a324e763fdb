/** Determines whether a node may delete its unused copies of a tenant's databases (cli/serving/unused-copies.ts). */
import type { CopyVerdict } from '../../common/cluster/nodes.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import type { ControlEnv } from '../../control/env.ts';
import { groupStatus, hasDeletionTombstone, isInitialized, newestOf } from '../../group/status.ts';

export async function copyVerdictOf(env: ControlEnv, tenant: TenantId): Promise<CopyVerdict> {
  const status = await groupStatus(env, tenant);
  if (status.members.some(hasDeletionTombstone)) return 'purged';
  const sound = status.members.filter(isInitialized).map(({ place: slot }) => slot);
  return newestOf(status)?.voters.every((slot) => sound.includes(slot)) ? 'complete' : 'unknown';
}
