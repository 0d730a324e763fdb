/**
 * POST /admin/tenants/{name}/clone: a new tenant with the keys that this one has, or had. Writes the record
 * of the new tenant first, and then copies (copy.ts).
 */

import { readRow, tenantKey } from '../../control/registry.ts';
import { retiredKey, type Tenant, type TenantRecord } from '../../control/tenants/record.ts';
import { readRecord } from '../../control/tenants/records.ts';
import { finishCreation, unlessCutOff } from '../../control/tenants/steps.ts';
import { operator } from '../../group/credentials.ts';
import { revisionToTake } from '../rest/at.ts';
import type { Call } from '../rest/call.ts';
import { momentIn } from '../rest/moment.ts';
import { problem } from '../rest/problems.ts';
import { enter, newTenant, refuseName } from './create.ts';
import { noSuchTenant } from './list.ts';
import { type CloneBody, shown, type TenantBody, tenantNameOf } from './tenant-forms.ts';

/** 202: the copy goes on by itself, and the state of the tenant says when it serves. */
export async function cloneTenant(call: Call, name: string, body: CloneBody): Promise<Response> {
  const as = tenantNameOf(body.as);
  refuseName(as);
  const original = await readRecord(call, tenantKey(name));
  if (original === null) return noSuchTenant(call, name);
  const { tenant: source, growsWithNodes } = original;
  if (source.state === 'creating') return problem('not-ready', `${name} is being created`);
  const at = body.at === undefined ? null : momentIn(body.at);
  const ofSource = { ...call, tenant: source.id, credentials: operator };
  const revision = (await revisionToTake(ofSource, at)) ?? 0;
  const known = await readRecord(call, tenantKey(as));
  // An earlier copy of this request has begun it.
  if (known?.copy?.from === source.id && known.copy.revision === revision)
    return finished(call, known);
  if (known !== null)
    return problem('tenant-exists', `${as} exists; clone under another name`, {
      extras: { tenant: known.tenant },
    });
  const retired = await readRow(call, retiredKey(as));
  const tenant = await newTenant(call, as, likeIt(source, body), retired !== null);
  const audit = ['tenant-clone', as, { id: tenant.id, from: name, revision }] as const;
  const copy = { from: source.id, revision, stream: null };
  const record = await enter(call, tenant, retired?.modRevision ?? 0n, audit, growsWithNodes, copy);
  return record === null
    ? problem('tenant-exists', `${as} was created meanwhile`)
    : finished(call, record);
}

function likeIt(source: Tenant, { labels }: CloneBody): TenantBody {
  const { regions, jurisdiction, quota_bytes, requests_per_second } = source;
  return {
    ...{ size: source.size as TenantBody['size'], quota_bytes, requests_per_second, labels },
    ...(regions.length > 0 && { regions }),
    ...(jurisdiction !== null && { jurisdiction }),
    adopt: false,
  };
}

async function finished(call: Call, record: TenantRecord): Promise<Response> {
  const tenant = await unlessCutOff(finishCreation(call, record), null);
  return tenant === null ? shown(record.tenant, 202) : shown(tenant, 201);
}
