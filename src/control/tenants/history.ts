/**
 * A new tenant compacts its history to fit its quota, although nobody has chosen that. Its record
 * says so in `default_history`, which is not a setting, so a copy does not inherit it. A tenant keeps it when
 * it is emptied, restored in place, or restored with the whole deployment.
 */

import type { MemberStatus } from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import type { GroupStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';

const fit = { default_history: 'fit' } as const;

export const historyOfNewTenant = (env: ControlEnv) => (configOf(env).hasRetention ? {} : fit);

/**
 * Returns the history policy that an existing group has, for its first record. `status` must be requested
 * `withHistory`.
 */
export function historyOfGroup({ members }: GroupStatus) {
  const [newest] = members
    .filter((member): member is MemberStatus => 'born' in member && member.history !== undefined)
    .sort((a, b) => b.appliedIndex - a.appliedIndex);
  return newest?.history?.policy === 'fit' ? fit : {};
}
