/** A deployment's settings for its members. */
import { configOf } from '../api/config.ts';
import type { AutoCompaction } from '../api/settings.ts';

export interface MemberSettings {
  /** The limit on the database's used size. It must exceed the size of an empty database. */
  readonly quotaBytes: number;
  /** Null if only clients compact. */
  readonly autoCompaction: AutoCompaction | null;
  /**
   * The wall time since which clients can reach the service. It is 0 on Cloudflare, where they
   * always can.
   */
  readonly servingSince: number;
}

export function settingsOf(env: object): MemberSettings {
  const { quotaBytes, autoCompaction, servingSince } = configOf(env);
  return { quotaBytes, autoCompaction, servingSince };
}

export const defaultSettings = settingsOf({});

/** The registry's old revisions are never read, and each usage report creates one. */
export function registrySettings(env: object): MemberSettings {
  return { ...settingsOf(env), autoCompaction: { mode: 'revision', revisions: 1_000 } };
}
