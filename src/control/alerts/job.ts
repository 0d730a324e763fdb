/**
 * Alerts the operator's webhook (ALERT_URL) when the reasons why a tenant needs attention change.
 * Each alert is a job. Its first step stores the body, so that every attempt sends the same bytes.
 */

import { base64Encode } from '@bufbuild/protobuf/wire';
import * as v from 'valibot';
import { isBuiltIn } from '../../common/auth/expiring-tokens.ts';
import { systemTenant } from '../../common/protocol/member.ts';
import { attentionReasons } from '../../common/protocol/responses/tenant.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import type { ControlEnv } from '../env.ts';
import type { JobOutcome, Reconciler } from '../jobs/job.ts';
import { parseOrLog, parseRow } from '../parse-row.ts';
import { type ControlContext, readRow } from '../registry.ts';
import { readRegistryHealth, registryAttention } from '../registry-attention.ts';
import { type Alert, alertSchema, type Reason, type Subject } from '../rows/alerts.ts';
import { readAnyRecord } from '../rows/implicit.ts';
import { builtInTokens } from '../usage/tokens.ts';
import { withUsage } from '../with-usage.ts';
import { deliver } from './webhook.ts';

const retryWindowMs = 3 * dayMs;
/** After 410 Gone, nothing is sent to the same URL for this long. */
const gonePauseMs = dayMs;
const pauseKey = 'alerts/paused';
const pauseSchema = v.object({ url: v.string(), untilMs: v.number() });

const reasonTexts: Readonly<Record<Reason, string>> = {
  unfinished: 'a change has not finished',
  corrupt: 'its members hold different data',
  full: 'its storage quota is exceeded, so writes are rejected',
  'nearly-full': 'it uses over 90% of its storage quota',
  'silent-member': 'a member is unreachable',
  'no-leader': 'it has no leader',
  limited: 'it exceeded its rate limit in the last hour',
  unsaved: 'it is not being backed up',
  members: 'it has the wrong number of members',
  'token-expiring': 'an API token that is in use is about to expire',
  'region-risk': 'it may not survive the loss of a region',
  'failed-calls': 'a scheduled call has failed for good',
  'held-calls': 'its scheduled calls are held, because its data is a copy',
  'overdue-calls': 'a scheduled call is more than 10 minutes overdue',
};

const registryTexts: typeof reasonTexts = {
  ...reasonTexts,
  unfinished: 'its background jobs, including backups and alerts, cannot run',
  full: 'it is full, so new tenants and usage reports are rejected',
  unsaved: 'it is not being backed up, and tenants may not be either',
  'silent-member': 'a node is unreachable',
  'no-leader': 'it has lost its quorum',
};

/** The reasons that follow from lost nodes (self-hosted/worker/endpoints/outage-alerts.ts). Every alert for the registry lists them, or it would clear them. */
export const nodeOutage = perIsolate(() => ({ reasons: [] as Reason[] }));

export const alertReconciler: Reconciler = {
  isExclusive: true,
  async reconcile(context, { subject: id, state }) {
    const alert = parseRow(alertSchema, state);
    const { env } = context;
    const subject = configOf(env).alertUrl ? await subjectOf(context, id, alert.name) : null;
    // Alerts were turned off, or the tenant was deleted.
    if (subject === null) return { status: 'done' };
    const { atMs = dateMs(), body } = alert;
    if (body !== undefined) return send(context, alert.message, body, atMs);
    const next: Alert = { ...alert, atMs, body: bodyOf(env, alert, atMs, subject) };
    return { status: 'continue', atMs: dateMs(), state: JSON.stringify(next) };
  },
};

async function subjectOf(context: ControlContext, id: string, name: string) {
  // This job is running, so the jobs are not stalled even if some are late.
  if (id === systemTenant) {
    const health = { ...(await readRegistryHealth(context)), firstDueMs: null };
    return { id, name, ...(await registryAttention(context, health)) };
  }
  const record = await readAnyRecord(context, name);
  if (record === null && isBuiltIn(id)) return { id, name, ...(await builtInTokens(context, id)) };
  return record?.tenant.id === id ? ((await withUsage(context, [record]))[0] ?? null) : null;
}

export function bodyOf(
  env: ControlEnv,
  alert: Pick<Alert, 'before' | 'after'>,
  atMs: number,
  subject: Subject,
  label?: string,
): string {
  const { before = [] } = alert;
  const lostNodes = subject.id === systemTenant ? nodeOutage().reasons : [];
  const after = [...(alert.after ?? []), ...lostNodes];
  // The tenant may have changed again since the event.
  const attention = attentionReasons.filter(
    (reason) =>
      after.includes(reason) || (subject.attention?.includes(reason) && !before.includes(reason)),
  );
  const timestamp = new Date(atMs).toISOString();
  const subjectLabel = label ?? labelOf(subject, [...before, ...attention]);
  const text = `${summaryOf({ ...subject, attention }, subjectLabel)} (${timestamp})`;
  if (configOf(env).isAlertText) return JSON.stringify({ text });
  const data = { ...subject, attention };
  return JSON.stringify({ type: 'tenant.attention', timestamp, text, data });
}

function labelOf({ name }: Subject, reasons: readonly Reason[]): string {
  if (name !== systemTenant) return `tenant ${name}`;
  return reasons.every((reason) => reason === 'token-expiring') ? 'the admin API' : 'the registry';
}

/** Omits token names, because customers choose them and chat services interpret markup. */
function summaryOf(subject: Subject, subjectLabel: string): string {
  const { name, attention = [], expiring_tokens: tokens = [] } = subject;
  const texts = name === systemTenant ? registryTexts : reasonTexts;
  if (attention.length === 0) return `Quorate: ${subjectLabel} no longer needs attention`;
  const expiries = tokens.map(({ id, expires_at }) => `${id} on ${expires_at.slice(0, 10)}`);
  const reasons = attention.map((reason) =>
    reason === 'token-expiring' && expiries.length > 0
      ? `${texts[reason]}: ${expiries.join(', ')}`
      : texts[reason],
  );
  return `Quorate: ${subjectLabel} needs attention: ${reasons.join('; ')}`;
}

export async function send(
  context: ControlContext,
  message: string,
  body: string,
  atMs: number,
): Promise<JobOutcome> {
  const untilMs = await pausedUntilMs(context);
  return untilMs === null ? sendUnpaused(context.env, message, body, atMs) : paused(untilMs);
}

/** Returns null unless alerts are dropped at present. */
export async function pausedUntilMs(context: ControlContext): Promise<number | null> {
  const row = await readRow(context, pauseKey);
  const pause = parseOrLog(row, (pauseRow) => parseRow(pauseSchema, pauseRow));
  const isPaused = pause && dateMs() < pause.untilMs && pause.url === (await urlHash(context.env));
  return isPaused ? pause.untilMs : null;
}

/** Makes no call to the registry. */
export async function sendUnpaused(
  env: ControlEnv,
  message: string,
  body: string,
  atMs: number,
): Promise<JobOutcome> {
  const delivery = await deliver(env, message, body);
  if (delivery.status === 'gone') {
    const untilMs = dateMs() + gonePauseMs;
    const put = [[pauseKey, JSON.stringify({ url: await urlHash(env), untilMs })]] as const;
    return { ...paused(untilMs), writes: { put, drop: [] } };
  }
  if (delivery.status === 'retry' && dateMs() - atMs >= retryWindowMs)
    return { status: 'failed', error: `not delivered within three days: ${delivery.error}` };
  return delivery;
}

/** The URL may contain a secret, so the registry stores only its hash. */
async function urlHash(env: ControlEnv): Promise<string> {
  const url = new TextEncoder().encode(configOf(env).alertUrl);
  const hash = await crypto.subtle.digest('SHA-256', url);
  return base64Encode(new Uint8Array(hash));
}

function paused(untilMs: number): JobOutcome {
  const until = new Date(untilMs).toISOString();
  const error = `${spelled('ALERT_URL')} returned 410 Gone, so alerts are dropped until ${until} or until the URL changes`;
  return { status: 'failed', error };
}
