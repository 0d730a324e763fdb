/** The request bodies, path names and responses of /admin/tenants. */
import * as v from 'valibot';
import { maxQuotaBytes } from '../../api/limits.ts';
import { isLocationHint, warningOf } from '../../api/location-hints.ts';
import { tenantPattern, tenantRule } from '../../api/member.ts';
import { jurisdictionNames, labelsMax, type Tenant } from '../../control/tenants/record.ts';
import { percentDecode, utf8Text } from '../http/query.ts';
import { json } from '../rest/call.ts';
import { etag } from '../rest/preconditions.ts';
import { Refusal } from '../rest/problems.ts';

const sizes = [1, 3, 5] as const;

const region = v.pipe(
  v.string(),
  v.check(isLocationHint, 'must be a Cloudflare location hint, such as weur or enam'),
);
const labelName = v.pipe(
  v.string(),
  v.regex(
    /^[A-Za-z0-9._/-]{1,63}$/,
    'a label name must be 1 to 63 letters, digits or any of . _ / -',
  ),
);
const labelValue = v.pipe(v.string(), v.maxLength(255));
const labels = v.pipe(
  labelsOf(labelValue),
  v.check((all) => Object.keys(all).length <= labelsMax, `has more than ${labelsMax} labels`),
);

/**
 * Describes itself as `v.record` does. But that one takes a list, too, and drops the names that
 * objects inherit, such as `constructor`.
 */
function labelsOf<const Value extends v.GenericSchema<unknown, string | null>>(value: Value) {
  const record = v.record(labelName, value);
  const checked = v.pipe(
    v.custom<v.InferOutput<typeof record>>(
      (given) => typeof given === 'object' && given !== null && !Array.isArray(given),
      'must be an object',
    ),
    v.rawCheck(({ dataset, addIssue }) => {
      if (!dataset.typed) return;
      const input = dataset.value;
      for (const [key, given] of Object.entries(input)) {
        const { issues } = v.safeParse(v.tuple([labelName, value]), [key, given]);
        const path = [{ type: 'object', origin: 'value', input, key, value: given }] as const;
        if (issues) addIssue({ message: issues[0].message, path: [...path] });
      }
    }),
  );
  return { ...record, '~run': checked['~run'] } as typeof record;
}

/** An empty tenant has some 100 kB, and a smaller quota would refuse each write. */
const quotaBytesMin = 1024 * 1024;
const requestsPerSecondMax = 1_000_000;
const within = (minimum: number, maximum: number) => {
  const rule = `must be a whole number from ${minimum} to ${maximum}, or null`;
  const isWithin = (given: number) =>
    Number.isInteger(given) && given >= minimum && given <= maximum;
  return v.optional(v.nullable(v.pipe(v.number(rule), v.check(isWithin, rule))));
};
const size = v.picklist(sizes, 'must be 1, 3 or 5');
/** A null removes the tenant's own limit. */
const limits = {
  quota_bytes: within(quotaBytesMin, maxQuotaBytes),
  requests_per_second: within(1, requestsPerSecondMax),
};

/** What PUT /admin/tenants/{name} takes. */
export const tenantBody = v.optional(
  v.strictObject({
    size: v.optional(size),
    regions: v.optional(v.pipe(v.array(region), v.minLength(1), v.maxLength(5))),
    jurisdiction: v.optional(v.picklist(jurisdictionNames, 'must be eu, us or fedramp')),
    labels: v.optional(labels, {}),
    ...limits,
    /** The tenant has data already, of a time when the registry did not know it, and keeps them. */
    adopt: v.optional(v.boolean(), false),
  }),
  {},
);

/** What `clone` takes. */
export const cloneBody = v.strictObject({
  as: v.string(),
  at: v.optional(v.union([v.string(), v.number()])),
  labels: v.optional(labels, {}),
});
export type CloneBody = v.InferOutput<typeof cloneBody>;

/** What PATCH takes: a merge patch (RFC 7396), so a null deletes. */
export const tenantPatch = v.strictObject({
  size: v.optional(size),
  labels: v.optional(v.nullable(labelsOf(v.nullable(labelValue)))),
  ...limits,
  state: v.optional(v.picklist(['active', 'suspended'], 'must be active or suspended')),
});

export function tenantResponse(tenant: Tenant, status = 200): Response {
  const warning = warningOf(tenant.regions);
  const told = warning === null ? tenant : { ...tenant, warning };
  return json(told, { 'cache-control': 'no-store', etag: etag(tenant.revision) }, status);
}

/** What `undelete` takes. */
export const undeleteBody = v.strictObject({
  id: v.pipe(v.string(), v.regex(/^[a-z0-9_-]{1,63}$/, 'must be the ID of a deleted tenant')),
});

/** Throws Refusal for what is no name of a tenant. `raw`: as it stands in the path. */
export function tenantNameOf(raw: string): string {
  const bytes = percentDecode(raw, false);
  const name = bytes === null ? null : utf8Text(bytes);
  if (name !== null && tenantPattern.test(name)) return name;
  const shown = JSON.stringify((name ?? raw).slice(0, 80));
  throw new Refusal('bad-request', `invalid tenant name ${shown}: ${tenantRule}`);
}
