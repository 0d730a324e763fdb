/** A leader's report as the registry stores it. The earliest releases wrote none of the optional fields. */
import * as v from 'valibot';
import type { TokenReport } from '../../common/auth/expiring-tokens.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';

const slots = v.array(v.number());
const token = v.object({
  id: v.string(),
  name: v.string(),
  expiresMs: v.number(),
  usedMs: v.number(),
});
const tokens = { expiringTokens: v.exactOptional(v.array(token)) };

export const tokenReportSchema: v.GenericSchema<TokenReport> = v.object(tokens);

export const usageSchema: v.GenericSchema<TenantUsage> = v.object({
  id: v.string(),
  name: v.string(),
  atMs: v.number(),
  members: slots,
  bytes: v.number(),
  revision: v.number(),
  learners: v.exactOptional(slots),
  regions: v.exactOptional(v.record(v.string(), v.nullable(v.string()))),
  silent: v.exactOptional(slots),
  index: v.exactOptional(v.number()),
  neededBytes: v.exactOptional(v.number()),
  quotaBytes: v.exactOptional(v.number()),
  alarms: v.exactOptional(v.array(v.string())),
  alerted: v.exactOptional(v.array(v.string())),
  ...tokens,
});
