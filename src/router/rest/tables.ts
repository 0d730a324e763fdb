/** POST /v1/select, POST /v1/aggregate and DELETE /v1/copies. Each query brings its table's definition. */
import * as v from 'valibot';
import { type TableResult, TableResultSchema } from '../../common/gen/query_pb.js';
import { QueryError } from '../../common/tables/input.ts';
import { type QueryKind, queryOf } from '../../common/tables/query.ts';
import { rangeOf } from '../../common/tables/table.ts';
import { prepareRead } from '../../group/prepare.ts';
import { sendPrepared } from '../../group/send-prepared.ts';
import { type Call, checkCaller, json, sendRequest } from '../routing/call.ts';
import { isRefusal, type ProblemCode, Refusal, storeRefusal } from '../routing/problems.ts';
import { requestObject } from '../routing/request-object.ts';
import { queryMembers } from './cluster/report.ts';
import { itemOf, keyText } from './keys/item.ts';
import { refuseOtherTenant } from './keys/same-tenant.ts';

/** `queryOf` checks these fields, and explains a mistake better than a schema could. */
const checkedLater = v.optional(v.unknown());

const queryFields = {
  table: v.unknown(),
  // A null that was computed by mistake must not lift a condition or a limit.
  where: v.exactOptional(v.unknown()),
  order_by: checkedLater,
  limit: v.exactOptional(v.unknown()),
  cursor: checkedLater,
  writes: checkedLater,
  revision: v.optional(v.pipe(v.number(), v.safeInteger(), v.minValue(1))),
  tenant_id: v.optional(v.string()),
  request_id: v.optional(v.pipe(v.string(), v.minLength(16), v.maxLength(64))),
};

export const selectBody = requestObject(queryFields);
export const aggregateBody = requestObject({
  ...queryFields,
  group_by: checkedLater,
  sum: checkedLater,
  min: checkedLater,
  max: checkedLater,
});

export async function runQuery(
  call: Call,
  kind: QueryKind,
  body: v.InferOutput<typeof selectBody>,
): Promise<Response> {
  const { revision = 0, tenant_id = call.tenant, request_id, ...query } = body;
  const value = {
    kind,
    json: JSON.stringify(query),
    ...rangeOf(checked(kind, query).table),
    id: request_id ?? crypto.randomUUID(),
    revision: BigInt(revision),
    checksExpiry: revision > 0,
  };
  if (tenant_id !== call.tenant) await refuseOtherTenant(call);
  const read = { ...prepareRead({ case: 'query', value }), mayFallBack: true };
  const { message, headers } = await sendRequest(call, read, TableResultSchema).catch(explain);
  if (message.problem) throw refusalOf(message);
  const items = kind === 'select' ? message.kvs.map((kv) => itemOf(kv)) : undefined;
  return json({ items, ...JSON.parse(message.json), tenant_id }, headers);
}

/** Sends the request to each member, because any of them may have led. */
export async function dropCopies(call: Call): Promise<Response> {
  await checkCaller(call);
  const { members } = await queryMembers(call);
  const query = { case: 'dropCopies', value: {} } as const;
  const request = prepareRead({ case: 'maintenance', value: { query } }, true);
  const slots = members.flatMap((member) => ('born' in member && !member.born ? [] : member.place));
  let failed: Refusal | undefined;
  for (const via of slots) {
    const result = await sendPrepared(call, request, { via });
    if (!result.ok)
      failed ??= storeRefusal(result.error, false, `member ${via} may still have copies`);
  }
  if (failed) throw failed;
  return json({ members: slots }, {});
}

function checked(kind: QueryKind, body: unknown) {
  try {
    return queryOf(kind, body);
  } catch (error) {
    throw error instanceof QueryError ? new Refusal('bad-query', error.message) : error;
  }
}

function explain(error: unknown): never {
  if (isRefusal(error, 'permission-denied'))
    throw new Refusal(
      'permission-denied',
      "a query builds a copy of its table, so it needs permission to write all of the tenant's keys; run it in your server's code",
    );
  if (error instanceof Refusal && error.storeError === 'NotCapable')
    throw new Refusal('upgrade-required', 'queries need a leader with version 0.14.0 or later');
  throw error;
}

function refusalOf({ problem, detail, key }: TableResult): Refusal {
  if (key.length === 0) return new Refusal(problem as ProblemCode, detail);
  const extras = keyText(key);
  return new Refusal(problem as ProblemCode, `${extras.key}: ${detail}`, { extras });
}
