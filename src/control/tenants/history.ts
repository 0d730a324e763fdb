/**
 * A new tenant compacts its history to fit its quota, although nobody has chosen that. Its record
 * says so in `default_history`, which is not a setting, so only the restore of a whole deployment copies it.
 */
import type { MemberStatus } from '../../api/member.ts';
import type { GroupStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';

const fit = { default_history: 'fit' } as const;

/** A retention of 0 does not count as a choice, because wrangler.toml contains it. */
export const historyOfNewTenant = ({ AUTO_COMPACTION_RETENTION = '' }: ControlEnv) =>
  /^0?$/.test(AUTO_COMPACTION_RETENTION) ? fit : {};

/** The first record of an existing group keeps its behavior. `status` must be requested `withHistory`. */
export function historyOfGroup({ members }: GroupStatus) {
  const [newest] = members
    .filter((member): member is MemberStatus => 'born' in member && member.history !== undefined)
    .sort((a, b) => b.appliedIndex - a.appliedIndex);
  return newest?.history?.policy === 'fit' ? fit : {};
}
