/**
 * A deployment's settings for its members. As in the router, an invalid value falls back to the
 * default, because a typo must neither stop a member nor delete history.
 */

import { maxQuotaBytes } from '../api/limits.ts';
import { allSettings, type Variables } from '../api/settings.ts';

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

/** How much history is kept. */
export type AutoCompaction =
  | { readonly mode: 'revision'; readonly revisions: number }
  | { readonly mode: 'periodic'; readonly retentionMs: number };

export interface SettingsEnv extends Variables {
  /** Set by the server process, because clients cannot reach the service while it is down. */
  readonly SERVING_SINCE?: string;
}

const GiB = 1024 ** 3;
/** This is etcd's default. */
const defaultQuotaBytes = 2 * GiB;

export const defaultSettings: MemberSettings = {
  quotaBytes: defaultQuotaBytes,
  autoCompaction: null,
  servingSince: 0,
};

export function settingsOf(env: SettingsEnv): MemberSettings {
  warnOfSettings(env);
  return {
    quotaBytes: Math.min(positiveInteger(env.QUOTA_BYTES) ?? defaultQuotaBytes, maxQuotaBytes),
    autoCompaction: autoCompactionOf(env),
    servingSince: positiveInteger(env.SERVING_SINCE) ?? 0,
  };
}

const logged = new Set<string>();

/** Logs each invalid or obsolete setting once in each isolate. On Cloudflare, nothing checks them earlier. */
function warnOfSettings(env: SettingsEnv): void {
  const warnings = [settingsError(env)];
  if (env.PACKED_ROWS === 'false')
    warnings.push(
      'PACKED_ROWS=false has no effect: all tenants use packed rows. You can remove it.',
    );
  for (const [name, { parse }] of allSettings) {
    const value = env[name as keyof Variables];
    try {
      if (value) parse?.(name, String(value));
    } catch (error) {
      const effect = name === 'REPLACE_AFTER' ? '. No member is replaced until you correct it' : '';
      warnings.push((error as Error).message + effect);
    }
  }
  for (const warning of warnings) {
    if (warning === null || logged.has(warning)) continue;
    logged.add(warning);
    console.warn(warning);
  }
}

/** The registry's old revisions are never read, and each usage report creates one. */
const registryHistory: AutoCompaction = { mode: 'revision', revisions: 1_000 };

export function registrySettings(env: SettingsEnv): MemberSettings {
  return { ...settingsOf(env), autoCompaction: registryHistory };
}

/**
 * Returns a message about the first invalid setting, for the operator who starts a server, or null
 * if all are valid.
 */
export function settingsError(env: SettingsEnv): string | null {
  const { QUOTA_BYTES, AUTO_COMPACTION_MODE = '', AUTO_COMPACTION_RETENTION = '' } = env;
  const { PACKED_ROWS } = env;
  if (!['true', 'false'].includes(PACKED_ROWS || 'false'))
    return `PACKED_ROWS=${PACKED_ROWS} is invalid: expected true or false`;
  const quota = positiveInteger(QUOTA_BYTES);
  if (QUOTA_BYTES && (quota === null || quota > maxQuotaBytes))
    return `QUOTA_BYTES=${QUOTA_BYTES} is invalid: expected a number from 1 to ${maxQuotaBytes}`;
  if (!['', 'periodic', 'revision'].includes(AUTO_COMPACTION_MODE))
    return `AUTO_COMPACTION_MODE=${AUTO_COMPACTION_MODE} is invalid: expected periodic or revision`;
  const isOff = /^0?$/.test(AUTO_COMPACTION_RETENTION);
  if (isOff || autoCompactionOf(env)) return null;
  return `AUTO_COMPACTION_RETENTION=${AUTO_COMPACTION_RETENTION} is invalid: expected a duration of at least 1s, such as 1h or 30m, or a number of hours or revisions`;
}

function autoCompactionOf(env: SettingsEnv): AutoCompaction | null {
  const retention = env.AUTO_COMPACTION_RETENTION;
  switch (env.AUTO_COMPACTION_MODE ?? '') {
    case 'revision': {
      const revisions = positiveInteger(retention);
      return revisions === null ? null : { mode: 'revision', revisions };
    }
    case '':
    case 'periodic': {
      const hours = positiveInteger(retention);
      const retentionMs = hours === null ? parseGoDuration(retention ?? '') : hours * hourMs;
      return retentionMs < minRetentionMs ? null : { mode: 'periodic', retentionMs };
    }
    default:
      return null;
  }
}

/** Returns null unless the string is a positive integer. */
function positiveInteger(text: string | undefined): number | null {
  const value = /^\d{1,15}$/.test(text ?? '') ? Number(text) : 0;
  return value > 0 ? value : null;
}

const hourMs = 3_600_000;
const minRetentionMs = 1_000;
const unitMs: Readonly<Record<string, number>> = { h: hourMs, m: 60_000, s: 1_000, ms: 1 };

/** Parses a duration such as "1h30m" into milliseconds. Returns 0 if it is invalid. */
function parseGoDuration(text: string): number {
  if (!/^(\d{1,9}(\.\d{1,9})?(ms|h|m|s))+$/.test(text)) return 0;
  let sum = 0;
  for (const [, amount, unit = ''] of text.matchAll(/([\d.]+)(ms|h|m|s)/g))
    sum += Number(amount) * (unitMs[unit] ?? 0);
  return Math.min(sum, Number.MAX_SAFE_INTEGER);
}
