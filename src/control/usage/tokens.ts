/** The registry's data on tokens that are about to expire (common/auth/expiring-tokens.ts). */

import {
  type ExpiringToken,
  type TokenReport,
  tokenState,
  tokensInUse,
} from '../../common/auth/expiring-tokens.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { parseOrLog, parseRow } from '../parse-row.ts';
import { type ControlContext, commit, type Row, readRow } from '../registry.ts';
import { alertsOf } from '../rows/alerts.ts';
import type { Tenant } from '../rows/record.ts';
import { tokenReportSchema } from '../rows/usage-schema.ts';

/**
 * This row exists for the registry, which holds the operator tokens, and may exist for `default`.
 */
const tokensKey = (id: string) => `expiring-tokens/${id}`;

const tokensOf = (row: Row | null) =>
  parseOrLog(row, (stored) => parseRow(tokenReportSchema, stored)) ?? {};

export async function saveBuiltInTokens(context: ControlContext, report: TenantUsage) {
  const key = tokensKey(report.id);
  const row = await readRow(context, key);
  const known = tokensOf(row);
  const next = { ...known, expiringTokens: tokensInUse([known, report], dateMs()) };
  if (JSON.stringify(tokenState(known)) === JSON.stringify(tokenState(next))) return;
  const reasons = ({ expiringTokens = [] }: TokenReport) =>
    expiringTokens.length > 0 ? (['token-expiring'] as const) : [];
  const before = hasNewToken(known, next) ? [] : reasons(known);
  const alerts = alertsOf(context.env, { tenant: report }, before, reasons(next));
  await commit(context, {
    unchanged: [[key, row?.modRevision ?? 0n]],
    put: [[key, JSON.stringify(next)], ...alerts],
    drop: [],
  });
}

export async function builtInTokens(
  context: ControlContext,
  id: string,
): Promise<Pick<Tenant, 'attention' | 'expiring_tokens'>> {
  const row = await readRow(context, tokensKey(id));
  const tokens = tokensInUse([tokensOf(row)], dateMs());
  if (tokens.length === 0) return {};
  return { attention: ['token-expiring'], expiring_tokens: tokens.map(formatExpiringToken) };
}

/** Each token gets an alert, even if the tenant already needs attention because of another. */
export function hasNewToken(known: TokenReport | null, next: TokenReport): boolean {
  const knownIds = new Set(known?.expiringTokens?.map(({ id }) => id));
  return (next.expiringTokens ?? []).some(({ id }) => !knownIds.has(id));
}

export function formatExpiringToken({ id, name, expiresMs, usedMs }: ExpiringToken) {
  const timestamp = (ms: number) => new Date(ms).toISOString();
  return { id, name, expires_at: timestamp(expiresMs), last_used_at: timestamp(usedMs) };
}
