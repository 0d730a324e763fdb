/**
 * Tells the operator's webhook (ALERT_URL) when a tenant begins to need somebody, and when that is
 * over. The registry keeps a step for each message until the webhook has taken it, so a message may
 * come twice. Headers and signature are those of Standard Webhooks, for which most languages have a
 * library.
 */
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { dateMs } from '../api/clock.ts';
import type { ControlEnv } from './env.ts';
import { dueKey, jobIds, type Outcome, type Reconciler } from './jobs/job.ts';
import { tenantKey } from './registry.ts';
import type { attentionTo } from './tenants/attention.ts';
import type { Tenant, TenantRecord } from './tenants/record.ts';
import { readRecord } from './tenants/records.ts';
import { withUsage } from './usage/reports.ts';

const takenWithinMs = 10_000;

type Reasons = ReturnType<typeof attentionTo>;

/** What the step of a message says. */
interface Step {
  readonly name: string;
  /** The same in each attempt. */
  readonly message: string;
  /** Version 0.1.0 needs it to retry the job. */
  readonly pauseMs: number;
}

/** The steps to write with a change from some reasons to others. */
export function alertsOf(
  { ALERT_URL: url }: ControlEnv,
  { tenant: { id, name } }: TenantRecord,
  before: Reasons,
  after: Reasons,
): [key: string, text: string][] {
  if (!url || before.join() === after.join()) return [];
  const step: Step = { name, message: `msg_${crypto.randomUUID()}`, pauseMs: 0 };
  return [[dueKey(dateMs(), jobIds.alert(id)), JSON.stringify(step)]];
}

export const alertReconciler: Reconciler = {
  isExclusive: true,
  async reconcile(context, { subject: id, state }) {
    const step = JSON.parse(state.text) as Step;
    const record = await readRecord(context, tenantKey(step.name));
    if (record?.tenant.id !== id) return { status: 'done' };
    const [tenant] = await withUsage(context, [record]);
    return deliverAlert(context.env, step.message, tenant as Tenant);
  },
};

async function deliverAlert(env: ControlEnv, message: string, tenant: Tenant): Promise<Outcome> {
  const { ALERT_URL: url, ALERT_SECRET: secret, ALERTS: network = globalThis } = env;
  // The operator wants no alerts any more.
  if (!url) return { status: 'done' };
  const time = new Date(dateMs());
  const seconds = String(Math.floor(time.getTime() / 1_000));
  const data = { attention: [], ...tenant };
  const body = JSON.stringify({ type: 'tenant.attention', timestamp: time.toISOString(), data });
  const headers = new Headers({
    'content-type': 'application/json',
    'webhook-id': message,
    'webhook-timestamp': seconds,
  });
  try {
    if (secret)
      headers.set('webhook-signature', await signatureOf(`${message}.${seconds}.${body}`, secret));
    const signal = AbortSignal.timeout(takenWithinMs);
    const init = { method: 'POST', headers, body, signal, redirect: 'manual' } as const;
    const answer = await network.fetch(url, init);
    await answer.body?.cancel();
    if (answer.ok) return { status: 'done' };
    return { status: 'retry', error: `ALERT_URL returned status ${answer.status}` };
  } catch (error) {
    return { status: 'retry', error: `ALERT_URL: ${error}` };
  }
}

/** `secret`: base64, behind `whsec_`. */
async function signatureOf(text: string, secret: string): Promise<string> {
  const bytes = base64Decode(secret.trim().replace(/^whsec_/, ''));
  const algorithm = { name: 'HMAC', hash: 'SHA-256' };
  const key = await crypto.subtle.importKey('raw', bytes as BufferSource, algorithm, false, [
    'sign',
  ]);
  const signature = await crypto.subtle.sign('HMAC', key, new TextEncoder().encode(text));
  return `v1,${base64Encode(new Uint8Array(signature))}`;
}
