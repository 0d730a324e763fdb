/**
 * API tokens that are in use and expire soon. A leader knows only the uses since it last started, so
 * the registry merges each report with what it already has.
 */
import { defaultTenant, systemTenant } from '../protocol/member.ts';
import { dayMs } from '../util/parse-time.ts';

const warnAheadMs = 14 * dayMs;
/** A token that is issued for less than this is meant to expire. */
const lifetimeMinMs = dayMs;
/** Long enough to span a weekend. */
const unusedAfterMs = 3 * dayMs;
/** Keeps a report small. The tokens that expire first are listed. */
const listedMax = 20;

export interface ExpiringToken {
  readonly id: string;
  readonly name: string;
  readonly expiresMs: number;
  readonly usedMs: number;
}

export interface TokenReport {
  /** Omitted if there are none. */
  readonly expiringTokens?: readonly ExpiringToken[];
  /** IDs of expiring tokens that were revoked. Only reports have this; the registry does not store it. */
  readonly revokedTokens?: readonly string[];
}

/** These tenants exist even if the registry has no record of them. */
export const isBuiltIn = (id: string) => id === defaultTenant || id === systemTenant;

export function expiresSoon(createdMs: number, expiresMs: number, nowMs: number): boolean {
  // The expiry is rounded down to a second.
  return expiresMs - nowMs <= warnAheadMs && expiresMs + 1_000 - createdMs >= lifetimeMinMs;
}

/** The tokens of all reports, oldest report first, that are still in use at `nowMs`. */
export function tokensInUse(reports: readonly TokenReport[], nowMs: number): ExpiringToken[] {
  const byId = new Map<string, ExpiringToken>();
  for (const { expiringTokens = [], revokedTokens = [] } of reports) {
    for (const token of expiringTokens)
      if (token.usedMs > (byId.get(token.id)?.usedMs ?? nowMs - unusedAfterMs))
        byId.set(token.id, token);
    for (const id of revokedTokens) byId.delete(id);
  }
  return [...byId.values()]
    .sort((a, b) => a.expiresMs - b.expiresMs || a.id.localeCompare(b.id))
    .slice(0, listedMax);
}

/** Changes when a token is added or removed, and when it is used on a new day. */
export function tokenState({ expiringTokens = [], revokedTokens = [] }: TokenReport): unknown {
  return [expiringTokens.map(({ id, usedMs }) => [id, Math.floor(usedMs / dayMs)]), revokedTokens];
}
