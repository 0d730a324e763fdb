/** A deployment's settings for its members. */
import { type Config, configOf } from '../api/config.ts';

export type MemberSettings = Pick<
  Config,
  | 'quotaBytes'
  | 'autoCompaction'
  | 'servingSince'
  | 'readLeaseRenewalMs'
  | 'reportsDaily'
  | 'allowsRollback'
>;

export const defaultSettings: MemberSettings = configOf();

/** The registry's old revisions are never read, and each usage report creates one. */
export function registrySettings(config: Config): MemberSettings {
  return { ...config, autoCompaction: { mode: 'revision', revisions: 1_000 } };
}
