/**
 * GET /admin/audit: the changes that operators have made. This is the audit log of the registry's
 * own group.
 */
import { create } from '@bufbuild/protobuf';
import { AuditPageSchema } from '../../common/gen/tenant_pb.js';
import { registryExists } from '../../control/registry.ts';
import { type auditQuery, auditResponse, readAudit } from '../rest/access/audit.ts';
import type { Call } from '../routing/call.ts';
import type { QueryOf } from '../routing/params.ts';

export async function readOperatorAudit(
  call: Call,
  query: QueryOf<typeof auditQuery>,
): Promise<Response> {
  if (await registryExists(call)) return readAudit(call, query);
  // A request to a registry that does not exist would create it.
  return auditResponse(call, create(AuditPageSchema), {}, 0);
}
