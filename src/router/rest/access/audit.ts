/** GET /v1/audit: who has changed users, roles, tokens and members of the tenant. */
import { type AuditEntry, type AuditPage, AuditPageSchema } from '../../../common/gen/tenant_pb.js';
import { prepareTenantQuery } from '../../../group/prepare.ts';
import { prefers } from '../../http/accept.ts';
import { type Call, json, safeNumber, sendRequest } from '../../routing/call.ts';
import { integer, type QueryOf, revision, timeout } from '../../routing/params.ts';

const limitMax = 200;
export const auditQuery = { before: revision, limit: integer(1, limitMax), timeout };

/** Returns the newest entries first. For NDJSON, the Link header points to the next page. */
export async function readAudit(
  call: Call,
  { before, limit }: QueryOf<typeof auditQuery>,
): Promise<Response> {
  const value = { before: BigInt(before ?? 0), limit: limit ?? limitMax };
  const data = await sendRequest(
    call,
    prepareTenantQuery({ case: 'readAudit', value }),
    AuditPageSchema,
  );
  return auditResponse(call, data.message, data.headers, value.limit);
}

export function auditResponse(
  call: Call,
  message: AuditPage,
  headers: Readonly<Record<string, string>>,
  limit: number,
): Response {
  const entries = message.entries.map(auditEntryJson);
  const next = message.before === 0n ? null : safeNumber(message.before);
  if (!prefers(call.request, 'application/x-ndjson', 'application/json'))
    return json({ entries, before: next }, headers);
  const link = next === null ? {} : { link: `<?before=${next}&limit=${limit}>; rel="next"` };
  const lines = entries.map((entry) => `${JSON.stringify(entry)}\n`).join('');
  const type = { 'content-type': 'application/x-ndjson' };
  return new Response(lines, { headers: { ...headers, ...link, ...type } });
}

function auditEntryJson({ number, timeMs, who, client, action, subject, detail }: AuditEntry) {
  return {
    number: safeNumber(number),
    time: new Date(Number(timeMs)).toISOString(),
    who,
    client,
    action,
    subject,
    detail: JSON.parse(detail) as unknown,
  };
}
