/** The handlers that create, change, clone, replace, delete and undelete tenants. 202 means that a job finishes the work. */
import type { TenantId } from '../../common/protocol/member.ts';
import { type ErasureSpec, eraseCustomer } from '../../control/erasure/erase.ts';
import { originOf } from '../../control/rows/record.ts';
import {
  changeTenant,
  type Precondition,
  type TenantPatch,
  withoutFormerSize,
} from '../../control/tenants/change.ts';
import { cloneTenant } from '../../control/tenants/clone.ts';
import { createTenant, type TenantSpec } from '../../control/tenants/create.ts';
import { deleteTenant, otherDeleted } from '../../control/tenants/delete.ts';
import { emptyTenant } from '../../control/tenants/empty.ts';
import { TenantError } from '../../control/tenants/errors.ts';
import { checkReplaced } from '../../control/tenants/replace.ts';
import type { OperationResult } from '../../control/tenants/steps.ts';
import { undeleteTenant } from '../../control/tenants/undelete.ts';
import { operator } from '../../group/credentials.ts';
import { sourceRevisionOf } from '../rest/history/at.ts';
import { type Call, json } from '../routing/call.ts';
import { flag, type QueryOf, text, timeout } from '../routing/params.ts';
import { requirePointInTime } from '../routing/point-in-time.ts';
import { matches, readCondition } from '../routing/preconditions.ts';
import { problem, Refusal } from '../routing/problems.ts';
import { requireApiToken } from './operators.ts';
import {
  type CloneBody,
  type ReplaceBody,
  tenantNameOf,
  tenantResponse,
  type UndeleteBody,
} from './tenant-schemas.ts';

/** Proxies limit the size of a response's headers. */
const copiesMax = 50;

export const deleteQuery = { purge: flag, id: text, timeout };

export async function serveCreate(call: Call, name: string, spec: TenantSpec): Promise<Response> {
  const key = call.request.headers.get('kv-creation-key') ?? undefined;
  if (key !== undefined && !/^[\w-]{16,64}$/.test(key))
    throw new Refusal(
      'bad-request',
      'kv-creation-key must have 16 to 64 letters, digits, hyphens or underscores; use a random UUID',
    );
  const { tenant, isFinished, isNew } = await createTenant(call, name, spec, key);
  if (isFinished) return tenantResponse(tenant, isNew ? 201 : 200);
  if (tenant.state !== 'creating') return tenantResponse(tenant, 202);
  const detail = `${name} is still being created and cannot serve requests yet; retry this request`;
  return problem('not-ready', detail, { outcome: 'unknown' });
}

export async function serveChange(call: Call, name: string, patch: TenantPatch): Promise<Response> {
  const change = withoutFormerSize(call, name, patch);
  const progress = await changeTenant(call, name, change, ifMatch(call));
  const { history } = patch;
  const warnings = [progress.tenant.warning];
  if (change !== patch)
    warnings.push('The size is ignored, because default has a member on every node.');
  if (history && history !== 'all' && history !== 'fit')
    warnings.push(
      `History is compacted only once a duration has been in effect for ${history}. To free space now, compact it or use fit.`,
    );
  const warning = warnings.filter(Boolean).join(' ');
  if (warning === '') return progressResponse(progress);
  return progressResponse({ ...progress, tenant: { ...progress.tenant, warning } });
}

export async function serveClone(call: Call, name: string, body: CloneBody): Promise<Response> {
  await requireApiToken(call, name);
  const revisionOf = async (tenant: TenantId) => {
    const at = body.at === undefined ? null : requirePointInTime(body.at);
    return (await sourceRevisionOf({ ...call, tenant, credentials: operator }, at)) ?? 0;
  };
  const spec = { as: tenantNameOf(body.as), labels: body.labels, revisionOf };
  return progressResponse(await cloneTenant(call, name, spec), 201);
}

export async function serveDelete(
  call: Call,
  name: string,
  query: QueryOf<typeof deleteQuery>,
): Promise<Response> {
  await requireApiToken(call, name);
  const others = await otherDeleted(call, name, query.id);
  const progress = await deleteTenant(call, name, query, ifMatch(call)).catch((error) => {
    const isMissing = error instanceof TenantError && error.problem === 'not-found';
    if (!isMissing || query.id !== null || others.length === 0) throw error;
    const ids = others.map(({ id }) => id).join(', ');
    throw new TenantError(
      'not-found',
      `tenant ${name} does not exist, but deleted tenants of that name still have data; to purge one, pass its ID: ${ids}`,
    );
  });
  const { tenant } = progress;
  const isWiped = progress.isFinished && tenant.state === 'purging';
  const response = isWiped ? new Response(null, { status: 204 }) : progressResponse(progress);
  const copies = [tenant, ...others]
    .filter((copy) => copy.state === 'deleted' && originOf(copy).id === originOf(tenant).id)
    .slice(0, copiesMax);
  if (copies.length > 0) response.headers.set('kv-copies', copies.map(({ id }) => id).join(', '));
  return response;
}

export async function serveErasure(call: Call, spec: ErasureSpec): Promise<Response> {
  const report = await eraseCustomer(call, spec);
  return json(report, {}, report.pending ? 202 : 200);
}

export async function serveUndelete(
  call: Call,
  name: string,
  body: UndeleteBody,
): Promise<Response> {
  await requireApiToken(call, name);
  return progressResponse(await undeleteTenant(call, name, body.id, body.replace));
}

export async function serveReplace(call: Call, name: string, body: ReplaceBody): Promise<Response> {
  await requireApiToken(call, name);
  const migration = body.migration && {
    clusterId: BigInt(body.migration.cluster_id),
    source: body.migration.source,
  };
  const spec = { reason: 'replace', id: body.id, ifEmpty: body.if_empty, migration } as const;
  const progress = await emptyTenant(call, name, spec, ifMatch(call));
  return progressResponse(checkReplaced(progress, progress.replaces));
}

function progressResponse({ tenant, isFinished }: OperationResult, finishedStatus = 200): Response {
  return tenantResponse(tenant, isFinished ? finishedStatus : 202);
}

/** If-Match holds the revision of the record. */
function ifMatch({ request }: Call): Precondition {
  return ({ name, revision }) => {
    const condition = readCondition(request, 'if-match');
    if (condition === null || matches(condition, BigInt(revision))) return;
    throw new Refusal('precondition-failed', `${name} is at revision ${revision}`, {
      extras: { revision },
    });
  };
}
