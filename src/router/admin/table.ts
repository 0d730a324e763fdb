/** The route table of /admin, in the same format as that of /v1 (rest/table.ts). */

import * as v from 'valibot';
import { drillAction, drillResult, scratchSchema } from '../../common/protocol/drill.ts';
import { systemTenant } from '../../common/protocol/member.ts';
import { adminSchemas } from '../../common/protocol/responses/admin.ts';
import { tenantSchema } from '../../common/protocol/responses/tenant.ts';
import { responseSchemas } from '../../common/protocol/responses/v1.ts';
import { configOf } from '../../common/settings/config.ts';
import { tenantPatch } from '../../common/settings/tenant-settings.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { compareClock } from '../../control/agreed-time.ts';
import { type RequestRuntime, type RouterEnv, trustedEnv } from '../env.ts';
import type { Site } from '../http/path.ts';
import { auditQuery } from '../rest/access/audit.ts';
import { createRouteFinder } from '../routing/find.ts';
import { text, timeout } from '../routing/params.ts';
import { problem } from '../routing/problems.ts';
import { type Route, route } from '../routing/route.ts';
import { serveTable } from '../routing/serve-table.ts';
import { readOperatorAudit } from './audit.ts';
import { backupsQuery, listBackups } from './backup-list.ts';
import { serveBackupNow } from './backup-now.ts';
import {
  drillBody,
  serveDrillAction,
  serveDrillEnd,
  serveDrillRestore,
  serveDrillStart,
} from './drills.ts';
import { jobsQuery, serveJobs } from './jobs.ts';
import { listTenants, readTenant, tenantQuery, tenantsQuery } from './list.ts';
import { listNodes } from './nodes.ts';
import { listOldKeys, oldValuesBody, readOldValue, readOldValues } from './old-kv.ts';
import {
  createOperatorToken,
  hasAccess,
  listOperatorTokens,
  operatorAccessOf,
  operatorTokenBody,
  revokeOperatorToken,
  serveAdminMe,
} from './operators.ts';
import { planBody, servePlan } from './plan.ts';
import {
  restoreAllBody,
  restoreAllQuery,
  serveRestoreAll,
  serveRestoreDismissal,
  serveRestoreProgress,
} from './recovery/restore.ts';
import { serveBackupStatus } from './recovery/status.ts';
import { registryPatch, serveRegistry, serveRegistryMove } from './registry.ts';
import { restoreBackup, restoreBody } from './restore.ts';
import {
  cloneBody,
  erasureBody,
  replaceBody,
  tenantBody,
  tenantNameOf,
  undeleteBody,
} from './tenant-schemas.ts';
import {
  deleteQuery,
  serveChange,
  serveClone,
  serveCreate,
  serveDelete,
  serveErasure,
  serveReplace,
  serveUndelete,
} from './tenants.ts';
import { addTokenKey, dropTokenKey, listTokenKeys } from './token-keys.ts';
import { readUsage, usageQuery } from './usage.ts';

const tenant = { 'application/json': tenantSchema };
const tenants = { 'application/json': adminSchemas.tenants };
const restoreAll = { 'application/json': adminSchemas.restoreAll };
const erasure = { 'application/json': adminSchemas.erasure };
const registry = { 'application/json': adminSchemas.registry };
const tokenKeys = { 'application/json': adminSchemas.tokenKeys };
/** Creating a group takes several round trips between its members, which may be far apart. */
const creationMs = 30_000;

export const adminRoutes: readonly Route[] = [
  route('GET', '/admin/tenants', 'tenants:read', {
    query: tenantsQuery,
    responses: { 200: tenants },
    serve: ({ call, query }) => listTenants(call, query),
  }),
  route('GET', '/admin/tenants/{name}', 'tenants:read', {
    query: tenantQuery,
    responses: { 200: tenant },
    serve: ({ call, pathParam, query }) => readTenant(call, tenantNameOf(pathParam), query.fresh),
  }),
  route('PUT', '/admin/tenants/{name}', 'tenants:write', {
    timeoutMs: creationMs,
    headers: ['kv-creation-key'],
    body: tenantBody,
    responses: { 200: tenant, 201: tenant, 202: tenant },
    finishes: true,
    serve: ({ call, pathParam, body }) => serveCreate(call, tenantNameOf(pathParam), body),
  }),
  route('PATCH', '/admin/tenants/{name}', 'tenants:write', {
    timeoutMs: creationMs,
    headers: ['if-match'],
    body: tenantPatch,
    responses: { 200: tenant, 202: tenant },
    finishes: true,
    serve: ({ call, pathParam, body }) => serveChange(call, tenantNameOf(pathParam), body),
  }),
  route('DELETE', '/admin/tenants/{name}', 'tenants:write', {
    query: deleteQuery,
    timeoutMs: creationMs,
    headers: ['if-match'],
    responses: { 200: tenant, 202: tenant, 204: {} },
    finishes: true,
    serve: ({ call, pathParam, query }) => serveDelete(call, tenantNameOf(pathParam), query),
  }),
  route('POST', '/admin/tenants/{name}/undelete', 'tenants:write', {
    timeoutMs: creationMs,
    body: undeleteBody,
    responses: { 200: tenant, 202: tenant },
    finishes: true,
    serve: ({ call, pathParam, body }) => serveUndelete(call, tenantNameOf(pathParam), body),
  }),
  route('POST', '/admin/tenants/{name}/replace', 'tenants:write', {
    timeoutMs: creationMs,
    headers: ['if-match'],
    body: replaceBody,
    responses: { 200: tenant, 202: tenant },
    finishes: true,
    serve: ({ call, pathParam, body }) => serveReplace(call, tenantNameOf(pathParam), body),
  }),
  route('POST', '/admin/tenants/{name}/clone', 'tenants:write', {
    timeoutMs: creationMs,
    body: cloneBody,
    responses: { 201: tenant, 202: tenant },
    finishes: true,
    serve: ({ call, pathParam, body }) => serveClone(call, tenantNameOf(pathParam), body),
  }),

  // No operator token can delete backups, so they survive the misuse of one.
  route('POST', '/admin/erasures', 'operator', {
    timeoutMs: creationMs,
    body: erasureBody,
    responses: { 200: erasure, 202: erasure },
    finishes: true,
    serve: ({ call, body }) => serveErasure(call, body),
  }),

  route('POST', '/admin/plan', 'tenants:read', {
    timeoutMs: creationMs,
    body: planBody,
    responses: { 200: { 'application/json': adminSchemas.plan } },
    serve: ({ call, body }) => servePlan(call, body),
  }),

  route('GET', '/admin/usage', 'tenants:read', {
    query: usageQuery,
    responses: { 200: { 'application/json': adminSchemas.usage, 'text/csv': null } },
    serve: ({ call, query }) => readUsage(call, query),
  }),

  route('POST', '/admin/tenants/{name}/restore', 'tenants:write', {
    body: restoreBody,
    responses: {
      201: { 'application/json': responseSchemas.restored },
      202: { 'application/json': responseSchemas.partlyRestored },
    },
    serve: ({ call, pathParam, body, keepGoing }) =>
      restoreBackup(call, pathParam, body, keepGoing),
  }),
  route('GET', '/admin/backups', 'tenants:read', {
    query: backupsQuery,
    timeoutMs: creationMs,
    responses: { 200: { 'application/json': adminSchemas.backups } },
    serve: ({ call, query }) => listBackups(call, query),
  }),
  route('POST', '/admin/backups', 'tenants:write', {
    responses: { 202: { 'application/json': adminSchemas.backupRound } },
    serve: ({ call }) => serveBackupNow(call),
  }),
  route('GET', '/admin/backups/status', 'tenants:read', {
    timeoutMs: creationMs,
    responses: { 200: { 'application/json': adminSchemas.backupStatus } },
    serve: ({ call }) => serveBackupStatus(call),
  }),

  // A restore of the whole deployment brings back operator tokens, so it needs API_TOKEN.
  route('POST', '/admin/restore', 'operator', {
    timeoutMs: creationMs,
    body: restoreAllBody,
    responses: { 200: restoreAll, 202: restoreAll },
    serve: ({ call, body, query }) => serveRestoreAll(call, body, query.timeout !== null),
  }),
  route('GET', '/admin/restore', 'tenants:read', {
    query: restoreAllQuery,
    responses: { 200: restoreAll },
    serve: ({ call, query }) => serveRestoreProgress(call, query),
  }),
  route('DELETE', '/admin/restore', 'operator', {
    timeoutMs: creationMs,
    responses: { 204: {} },
    serve: ({ call }) => serveRestoreDismissal(call),
  }),

  route('GET', '/admin/jobs', 'tenants:read', {
    query: jobsQuery,
    responses: { 200: { 'application/json': adminSchemas.jobs } },
    serve: ({ call, query }) => serveJobs(call, query),
  }),

  route('GET', '/admin/registry', 'tenants:read', {
    responses: { 200: registry },
    serve: ({ call }) => serveRegistry(call),
  }),
  route('PATCH', '/admin/registry', 'operator', {
    timeoutMs: creationMs,
    body: registryPatch,
    responses: { 200: registry, 202: registry },
    serve: ({ call, body }) => serveRegistryMove(call, body),
  }),

  route('GET', '/admin/nodes', 'tenants:read', {
    responses: { 200: { 'application/json': adminSchemas.nodes } },
    serve: ({ call }) => listNodes(call),
  }),

  route('POST', '/admin/drills', 'operator', {
    timeoutMs: creationMs,
    body: drillBody,
    responses: { 201: { 'application/json': scratchSchema } },
    finishes: true,
    serve: ({ call, body }) => serveDrillStart(call, body.like),
  }),
  route('POST', '/admin/drills/{name}/actions', 'operator', {
    timeoutMs: creationMs,
    body: drillAction,
    responses: {
      200: { 'application/json': drillResult },
      202: { 'application/json': drillResult },
    },
    serve: ({ call, pathParam, body, ctx }) => serveDrillAction(call, pathParam, body, ctx),
  }),
  route('POST', '/admin/drills/{name}/restore', 'operator', {
    timeoutMs: creationMs,
    responses: { 201: { 'application/json': v.pick(scratchSchema, ['name']) } },
    serve: ({ call, pathParam, keepGoing }) => serveDrillRestore(call, pathParam, keepGoing),
  }),
  route('DELETE', '/admin/drills/{name}', 'operator', {
    timeoutMs: creationMs,
    responses: { 200: { 'application/json': v.strictObject({ purged: v.boolean() }) } },
    finishes: true,
    serve: ({ call, pathParam }) => serveDrillEnd(call, pathParam),
  }),

  route('GET', '/admin/me', 'tenants:read', {
    responses: { 200: { 'application/json': adminSchemas.operator } },
    serve: ({ call }) => serveAdminMe(call),
  }),

  // Tokens with fewer rights than API_TOKEN.
  route('POST', '/admin/tokens', 'operator', {
    body: operatorTokenBody,
    responses: { 201: { 'application/json': adminSchemas.newOperatorToken } },
    serve: ({ call, body }) => createOperatorToken(call, body),
  }),
  route('GET', '/admin/tokens', 'operator', {
    responses: {
      200: { 'application/json': v.strictObject({ tokens: v.array(adminSchemas.operatorToken) }) },
    },
    serve: ({ call }) => listOperatorTokens(call),
  }),
  route('DELETE', '/admin/tokens/{id}', 'operator', {
    responses: { 200: { 'application/json': adminSchemas.operatorToken } },
    serve: ({ call, pathParam }) => revokeOperatorToken(call, pathParam),
  }),

  route('GET', '/admin/audit', 'operator', {
    query: auditQuery,
    responses: {
      200: {
        'application/json': responseSchemas.audit,
        'application/x-ndjson': responseSchemas.auditEntry,
      },
    },
    serve: ({ call, query }) => readOperatorAudit(call, query),
  }),

  // The Workers KV namespace that is being moved.
  route('GET', '/admin/old-kv', 'operator', {
    query: { cursor: text, timeout },
    responses: { 200: { 'application/json': adminSchemas.oldKeys } },
    serve: ({ call, query }) => listOldKeys(call, query.cursor),
  }),
  route('GET', '/admin/old-kv/value', 'operator', {
    query: { name: text, timeout },
    responses: { 200: { 'application/octet-stream': null }, 204: {} },
    serve: ({ call, query }) => readOldValue(call, query.name),
  }),
  route('POST', '/admin/old-kv/values', 'operator', {
    body: oldValuesBody,
    responses: { 200: { 'application/octet-stream': null } },
    serve: ({ call, body }) => readOldValues(call, body.names),
  }),

  // The keys that sign all tokens.
  route('POST', '/admin/token-keys', 'operator', {
    responses: { 201: tokenKeys },
    serve: ({ call }) => addTokenKey(call),
  }),
  route('GET', '/admin/token-keys', 'operator', {
    responses: { 200: tokenKeys },
    serve: ({ call }) => listTokenKeys(call),
  }),
  route('DELETE', '/admin/token-keys/{id}', 'operator', {
    responses: { 200: tokenKeys },
    serve: ({ call, pathParam }) => dropTokenKey(call, pathParam),
  }),
];

const find = createRouteFinder(adminRoutes);

function missingTokenText(env: RouterEnv): string {
  const { apiToken, bridgeSecret, platform } = configOf(env);
  if (apiToken)
    return `this requires ${spelled('API_TOKEN')} or an operator token, even if the deployment allows anonymous access`;
  return platform === 'dev' && bridgeSecret
    ? `${spelled('API_TOKEN')} is not set, so this requires the token that \`npm start\` printed: send it as Authorization: Bearer`
    : `this requires ${spelled('API_TOKEN')}, which is not set yet: set that secret and send it as Authorization: Bearer`;
}

/**
 * Requires API_TOKEN or an operator token, even if the deployment allows anonymous access. Throws
 * RegistryError.
 */
export async function serveAdmin(
  request: Request,
  env: RouterEnv,
  site: Site,
  runtime: RequestRuntime,
): Promise<Response> {
  const rights = await operatorAccessOf(request, env);
  if (rights === null) return problem('unauthenticated', missingTokenText(env));
  const found = find(request, site.path);
  if (found.kind === 'route' && !hasAccess(rights, found.route.who)) {
    const { who } = found.route;
    const needed =
      who === 'operator'
        ? spelled('API_TOKEN')
        : `${spelled('API_TOKEN')} or a token with the scope ${who}`;
    return problem(
      'permission-denied',
      `this requires ${needed}; your token has the scope ${rights}`,
    );
  }
  if (found.kind === 'route' && request.method !== 'GET') await compareClock(env);
  return serveTable(find, request, trustedEnv(env, request), systemTenant, site, runtime);
}
