/** The handlers of /admin/drills, which `quorate check --drill` uses. They accept only scratch tenants. */

import * as v from 'valibot';
import { folderOf } from '../../backup/saved.ts';
import {
  type DrillAction,
  type DrillResult,
  isScratchId,
  probeParallel,
  type Scratch,
} from '../../common/protocol/drill.ts';
import { memberPaths, tenantPattern, tenantRule } from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import type { TenantRef } from '../../control/backups/save.ts';
import { destinationFor } from '../../control/backups/storage.ts';
import { withOwnDeadline } from '../../control/jobs/budget.ts';
import { envFor } from '../../control/rows/record.ts';
import { idOf } from '../../control/tenants/names.ts';
import { RestoredName } from '../../control/tenants/restored-name.ts';
import {
  backUpScratch,
  createScratch,
  purgeScratch,
  reserveScratch,
} from '../../control/tenants/scratch.ts';
import { remainingMs, withTimeout } from '../../group/deadline.ts';
import type { KeepAlive } from '../../group/env.ts';
import { isCluster } from '../../group/env.ts';
import { memberStub } from '../../group/post.ts';
import type { RequestRuntime } from '../env.ts';
import { restoreTenant } from '../rest/transfer/snapshot.ts';
import { type Call, json } from '../routing/call.ts';
import { problem, Refusal } from '../routing/problems.ts';
import { requestObject } from '../routing/request-object.ts';
import { openBackup } from './backup-list.ts';
import { probeBinding, probeBucket, probeSubrequests, probeWake } from './drill-probes.ts';
import { tenantNameOf } from './tenant-schemas.ts';

const noStore = { 'cache-control': 'no-store' };

export const drillBody = v.optional(
  requestObject({ like: v.optional(v.pipe(v.string(), v.regex(tenantPattern, tenantRule))) }),
  {},
);

export async function serveDrillStart(call: Call, like?: string): Promise<Response> {
  refuseJwt(call);
  const { env } = call;
  const { name, id, size, replicas = [], local_reads = false } = await createScratch(call, like);
  const local = isCluster(env) ? 'cluster' : 'process';
  const scratch: Scratch = {
    name,
    size,
    replicas: [...replicas],
    local_reads,
    platform: configOf(env).platform === 'cloudflare' ? 'cloudflare' : local,
    has_backups: Boolean(configOf(env).backupEvery) || destinationFor(env, id) !== 'none',
  };
  return json(scratch, noStore, 201);
}

export async function serveDrillAction(
  call: Call,
  raw: string,
  action: DrillAction,
  ctx: RequestRuntime['ctx'],
): Promise<Response> {
  const { id, name } = await requireScratch(call, raw);
  if (action.action === 'binding') {
    const kv = ctx?.exports?.KV?.({ props: { tenant: name, token: configOf(call.env).apiToken } });
    return json(kv ? await probeBinding(kv) : {}, noStore);
  }
  if (action.action === 'bucket') {
    const destination = destinationFor(call.env, id);
    if (destination === 'none') return json({}, noStore);
    return json(await probeBucket(destination.open(), folderOf({ name, id })), noStore);
  }
  const init = { method: 'POST', body: JSON.stringify(action) };
  const send = async (): Promise<DrillResult> =>
    (await memberStub(call.env, id, action.member).fetch(memberPaths.drill, init)).json();
  const run = async () => {
    // The probe leaves time for its last calls, because a timeout would lose its count.
    if (action.action === 'subrequests')
      return probeSubrequests(send, Math.min(action.for_ms, 0.8 * remainingMs(call.deadline)));
    if (action.action === 'wake') return probeWake(send);
    return action.action === 'parallel' ? probeParallel(send) : send();
  };
  try {
    return json(await withTimeout(remainingMs(call.deadline), run), noStore);
  } catch {
    // An abort also fails the call that requested it. Only the member's boot number confirms it.
    if (action.action === 'abort') return json({}, noStore, 202);
    const detail = `member ${action.member} did not respond, or runs a version without drills`;
    return problem('not-ready', detail, { outcome: 'unknown' });
  }
}

/** Saves a backup in the deployment's destination, and restores it as another scratch tenant. */
export async function serveDrillRestore(
  call: Call,
  raw: string,
  keepGoing: KeepAlive,
): Promise<Response> {
  const backup = await backUpScratch(call, await requireScratch(call, raw));
  const { frames, jurisdiction } = await openBackup(call.env, backup);
  const copy = await reserveScratch(call, { size: 1, jurisdiction });
  const response = await restoreTenant(
    { ...call, env: envFor(call.env, copy), tenant: copy.id },
    { frames, refuse: (refusal) => refusal },
    { bump_revision: null, replace: false },
    keepGoing,
    new RestoredName(() => withOwnDeadline(call), copy, null, { ifEmpty: true, outage: null }),
  );
  return response.ok ? json({ name: copy.name }, noStore, 201) : response;
}

export async function serveDrillEnd(call: Call, raw: string): Promise<Response> {
  const { id } = await requireScratch(call, raw);
  return json({ purged: await purgeScratch(call, id) }, noStore);
}

/** Other routes accept a JWT with the scope `operator` in place of API_TOKEN. */
function refuseJwt({ credentials }: Call): void {
  if (credentials.person !== undefined)
    throw new Refusal(
      'permission-denied',
      `a drill requires ${spelled('API_TOKEN')}; a JWT is not sufficient`,
    );
}

async function requireScratch(call: Call, raw: string): Promise<TenantRef> {
  refuseJwt(call);
  const name = tenantNameOf(raw);
  const id = await idOf(call.env, name);
  if (id !== null && isScratchId(id)) return { name, id };
  throw new Refusal('permission-denied', `${name} is not the scratch tenant of a running drill`);
}
