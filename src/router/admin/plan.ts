/** POST /admin/plan: a dry run of PUT and PATCH requests for tenants, with the checks of the real requests. */

import * as v from 'valibot';
import type { Admin } from '../../common/protocol/responses/admin.ts';
import { configOf } from '../../common/settings/config.ts';
import { planItemsMax, tenantPatch } from '../../common/settings/tenant-settings.ts';
import { nodeControlOf } from '../../control/node-control.ts';
import { InvalidRow } from '../../control/parse-row.ts';
import { type Row, tenantKey } from '../../control/registry.ts';
import { parseRecord } from '../../control/rows/record.ts';
import { relatedRows } from '../../control/rows/records.ts';
import { readRestore } from '../../control/rows/restore.ts';
import { checkChange, isOutgrownSize, withoutFormerSize } from '../../control/tenants/change.ts';
import { checkCreation } from '../../control/tenants/create.ts';
import { currentRecord } from '../../control/tenants/current.ts';
import { noSuchTenant, TenantError } from '../../control/tenants/errors.ts';
import { groupSize } from '../../group/env.ts';
import { validate } from '../routing/body.ts';
import { type Call, json } from '../routing/call.ts';
import { codeOfTenantProblem, Refusal } from '../routing/problems.ts';
import { requestObject } from '../routing/request-object.ts';
import { tenantBody, tenantNameOf } from './tenant-schemas.ts';

const concurrentChecks = 4;

/** The settings are validated for each item, so that one invalid item does not hide the others' problems. */
const itemSchema = v.pipe(
  requestObject({
    name: v.string(),
    create: v.optional(v.looseObject({})),
    update: v.optional(v.looseObject({})),
  }),
  v.check(({ create, update }) => !create !== !update, 'must have either create or update'),
);
type Item = v.InferOutput<typeof itemSchema>;

export const planBody = requestObject({
  items: v.pipe(
    v.array(itemSchema),
    v.maxLength(planItemsMax, `must have at most ${planItemsMax} entries`),
  ),
});

export async function servePlan(call: Call, { items }: { items: Item[] }): Promise<Response> {
  const creates = items.some(({ create }) => create);
  if (creates && (await readRestore(call))?.phase === 'importing')
    throw new Refusal(
      'not-ready',
      'a restore of the deployment is importing its tenants; try again when that has finished',
    );
  const records = await recordsOf(call, items);
  const problems: Admin['plan']['problems'] = [];
  for (let at = 0; at < items.length; at += concurrentChecks) {
    const checks = items.slice(at, at + concurrentChecks).map((item) =>
      check(call, item, records.get(tenantKey(item.name))).then(
        () => [],
        (error) => [{ name: item.name, ...problemOf(error) }],
      ),
    );
    problems.push(...(await Promise.all(checks)).flat());
  }
  const outgrown = items.filter(({ name, update }) => isOutgrownSize(call, name, update?.size));
  const ignored = outgrown.length > 0 && { ignores_size: outgrown.map(({ name }) => name) };
  return json({ default_size: groupSize(call.env), problems, ...ignored });
}

function problemOf(error: unknown) {
  if (error instanceof Refusal) return { code: error.code, detail: error.message };
  if (error instanceof InvalidRow) return { code: 'data-corrupt' as const, detail: error.message };
  if (!(error instanceof TenantError)) throw error;
  return { code: codeOfTenantProblem[error.problem], detail: error.message };
}

/** Reads the records of all updates in one scan. */
async function recordsOf(call: Call, items: readonly Item[]) {
  const names = items.flatMap(({ name, update }) => (update ? [name] : [])).sort();
  const rows = await relatedRows(
    call,
    tenantKey,
    names.map((name) => ({ tenant: { name } })),
  );
  return new Map(rows.map((row) => [row.key, row]));
}

async function check(call: Call, item: Item, row: Row | undefined): Promise<void> {
  const { env } = call;
  const name = tenantNameOf(item.name);
  if (item.create) {
    const spec = validate(item.create, tenantBody);
    // On Cloudflare, the first request to an object fixes its location. A dry run therefore checks
    // for the data of an implicit tenant only if that data is likely to exist.
    const findsData =
      nodeControlOf(env)?.listsTenants(env) || configOf(env).openTenants || spec.adopt;
    await checkCreation(call, name, spec, findsData);
    return;
  }
  const present = row ? parseRecord(row) : await currentRecord(call, name);
  if (present === null) throw noSuchTenant(env, name);
  await checkChange(
    call,
    present,
    withoutFormerSize(call, name, validate(item.update, tenantPatch)),
  );
}
