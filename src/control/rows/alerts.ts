/**
 * The jobs that deliver alerts (alerts/job.ts). Any code that changes a tenant's health writes
 * them.
 */

import * as v from 'valibot';
import type { attentionReasons } from '../../common/protocol/responses/tenant.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import type { ControlEnv } from '../env.ts';
import { dueKey, jobIds } from '../jobs/job.ts';
import { openEnum } from '../parse-row.ts';
import type { Tenant } from './record.ts';

export type Reason = (typeof attentionReasons)[number];
export type Subject = { readonly id: string } & Pick<
  Tenant,
  'name' | 'attention' | 'expiring_tokens'
>;

/** The state of an alert's job. Its optional fields are absent if unknown. */
export interface Alert {
  readonly name: string;
  /** The `webhook-id`. */
  readonly message: string;
  /** Version 0.13.0 rejects a row without this field. */
  readonly pauseMs: number;
  readonly atMs?: number;
  readonly before?: readonly Reason[];
  readonly after?: readonly Reason[];
  readonly body?: string;
}

const reasons = v.exactOptional(v.array(openEnum<Reason>()));
export const alertSchema: v.GenericSchema<Alert> = v.object({
  name: v.string(),
  message: v.string(),
  pauseMs: v.number(),
  atMs: v.exactOptional(v.number()),
  body: v.exactOptional(v.string()),
  before: reasons,
  after: reasons,
});

/** The jobs to commit together with a change of reasons. Both lists may omit unchanged reasons. */
export function alertsOf(
  env: ControlEnv,
  { tenant: { id, name } }: { readonly tenant: Subject },
  before: readonly Reason[],
  after: readonly Reason[],
): [key: string, text: string][] {
  if (!configOf(env).alertUrl || before.join() === after.join()) return [];
  const atMs = dateMs();
  const message = `msg_${crypto.randomUUID()}`;
  const alert: Alert = { name, message, pauseMs: 0, atMs, before, after };
  return [[dueKey(atMs, jobIds.alert(id)), JSON.stringify(alert)]];
}
