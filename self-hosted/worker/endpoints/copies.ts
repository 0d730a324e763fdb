/** Determines whether a node may delete its unused copies of a tenant's databases (self-hosted/node/serving/unused-copies.ts). */

import type { TenantId } from '../../../src/common/protocol/member.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import {
  groupStatus,
  hasDeletionTombstone,
  isInitialized,
  newestOf,
} from '../../../src/group/status.ts';
import type { CopyVerdict } from '../../common/nodes.ts';

export async function copyVerdictOf(env: ControlEnv, tenant: TenantId): Promise<CopyVerdict> {
  const status = await groupStatus(env, tenant);
  if (status.members.some(hasDeletionTombstone)) return 'purged';
  const sound = status.members.filter(isInitialized).map(({ place: slot }) => slot);
  return newestOf(status)?.voters.every((slot) => sound.includes(slot)) ? 'complete' : 'unknown';
}
