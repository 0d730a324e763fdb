/**
 * Declares each setting of a tenant once. The admin API's schemas and descriptions, the tenant's
 * record, the CLI's flags, and the files of `quorate apply` all derive from `tenantSettings`.
 */

import * as v from 'valibot';
import type { TenantSettings } from '../gen/tenant_pb.js';
import { type Jurisdiction, jurisdictions } from '../placement/jurisdiction.ts';
import { locationHints } from '../placement/location-hints.ts';
import { isScratchName } from '../protocol/drill.ts';
import { localReadsMembersMax, maxQuotaBytes } from '../protocol/limits.ts';
import { defaultTenant } from '../protocol/member.ts';
import { durationMs } from '../util/parse-time.ts';

export const size = v.picklist([1, 3, 5], 'must be 1, 3 or 5');
export const state = v.picklist(['active', 'suspended'], 'must be active or suspended');
const jurisdiction = v.picklist(
  Object.keys(jurisdictions) as Jurisdiction[],
  'must be eu, us or fedramp',
);

const regionsRule = 'must be a list of 1 to 5 regions';
const region = v.picklist(
  locationHints,
  'must be a Cloudflare location hint, such as weur or enam',
);
const regionList = v.array(region, regionsRule);
export const regions = v.pipe(regionList, v.minLength(1, regionsRule), v.maxLength(5, regionsRule));
const replicas = v.pipe(
  v.array(region, 'must be a list of regions'),
  v.check((list) => new Set(list).size === list.length, 'must not list a region twice'),
);
const boolean = v.boolean('must be true or false');

/** The order of replicas has no meaning. */
export function isSameRegions(a: readonly string[] = [], b: readonly string[] = []): boolean {
  return a.toSorted().join() === b.toSorted().join();
}

export const labelsMax = 32;
const labelName = v.pipe(
  v.string(),
  v.regex(
    /^[A-Za-z0-9._/-]{1,63}$/,
    'a label name must be 1 to 63 letters, digits or any of . _ / -',
  ),
);
const labelRule = 'must be a string of at most 255 characters';
const labelValue = v.pipe(v.string(labelRule), v.maxLength(255, labelRule));
export const labels = v.pipe(
  labelsOf(labelValue),
  v.check((all) => Object.keys(all).length <= labelsMax, `has more than ${labelsMax} labels`),
);

/**
 * Has the JSON Schema of `v.record`, but validates differently: `v.record` accepts arrays, and drops
 * names that objects inherit, such as `constructor`.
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

function within(minimum: number, maximum: number) {
  const rule = `must be a whole number from ${minimum} to ${maximum}, or null`;
  const limit = v.pipe(
    v.number(rule),
    v.integer(rule),
    v.minValue(minimum, rule),
    v.maxValue(maximum, rule),
  );
  return v.nullable(limit);
}

/** An empty tenant takes about 100 kB, so a much smaller quota would reject every write. */
const quotaBytes = within(1024 * 1024, maxQuotaBytes);
const requestsPerSecond = within(1, 1_000_000);
const historyRule =
  'must be all, fit, or a duration of at least 1s with a unit, such as 12h or 30d';
const history = v.nullable(
  v.pipe(
    v.string(historyRule),
    v.check((text) => text === 'all' || text === 'fit' || durationMs(text) >= 1_000, historyRule),
  ),
);
export const wholeNumber = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

interface Setting<Value> {
  /** The text in the API reference. */
  readonly description: string;
  /** What PUT accepts. */
  readonly create: v.GenericSchema;
  /** What PATCH accepts. Null resets the setting to `unset`. */
  readonly patch: v.GenericSchema;
  /** What records and responses hold. If it is optional, they omit the setting until it is used. */
  readonly record: v.GenericSchema<unknown, Value | undefined>;
  /** The value of a tenant that lacks the setting, as all do when the setting is new. */
  readonly unset: Value | undefined;
  readonly equals: (a: Value, b: Value) => boolean;
  /** The fields that the members receive. Null if a change need not be sent to them. */
  readonly forMembers: ((value: Value) => Partial<Omit<TenantSettings, `$${string}`>>) | null;
  /** What `quorate apply` does if its file omits the setting. */
  readonly ifOmitted: 'keep' | 'reset';
  /** How the CLI reads the value from a flag or a file. In a flag, "none" resets a limit, and "default" a text. */
  readonly syntax: 'integer' | 'limit' | 'boolean' | 'text' | 'regions' | 'labels';
  /** The flags of `quorate tenants create` and `update`, with their help. `--a-b` sets `a_b`. */
  readonly flags: Readonly<Record<string, string>>;
}

/** Checks a row against its own `record` schema, and keeps the schemas' types. */
const setting = <
  Create extends v.GenericSchema,
  Patch extends v.GenericSchema,
  Stored extends v.GenericSchema,
>(
  row: { create: Create; patch: Patch; record: Stored } & NoInfer<
    Omit<Setting<Exclude<v.InferOutput<Stored>, undefined>>, SchemaKind>
  >,
) => row;

export const tenantSettings = {
  size: setting({
    description: 'The number of voting members',
    create: size,
    patch: size,
    record: wholeNumber,
    // Every tenant has a size.
    unset: undefined,
    equals: Object.is,
    forMembers: null,
    ifOmitted: 'keep',
    syntax: 'integer',
    flags: { '--size <members>': 'number of members: 1, 3 or 5' },
  }),
  regions: setting({
    description: "A location hint for each member, the leader's first",
    create: regions,
    // Removing the regions leaves the members where they are.
    patch: v.nullable(v.pipe(regionList, v.maxLength(5, regionsRule))),
    record: v.array(v.string()),
    unset: [],
    equals: (a, b) => a.join() === b.join(),
    forMembers: null,
    ifOmitted: 'keep',
    syntax: 'regions',
    // The two commands differ, so each defines its own flag.
    flags: {},
  }),
  replicas: setting({
    description: 'The regions that have a read replica. Absent if the tenant never had any',
    create: replicas,
    patch: v.nullable(replicas),
    record: v.optional(v.array(v.string())),
    unset: [],
    equals: isSameRegions,
    forMembers: null,
    ifOmitted: 'keep',
    syntax: 'regions',
    flags: {
      '--replicas <list>':
        'keep a read replica in each of these regions, like wnam,apac,oc, or "none"',
    },
  }),
  local_reads: setting({
    description:
      'Experimental: members serve linearizable reads locally, and writes wait for every member that has readers. Absent if it was never turned on',
    create: boolean,
    patch: v.nullable(boolean),
    record: v.optional(v.boolean()),
    unset: false,
    equals: Object.is,
    // It is part of the Raft configuration, so a separate request follows the settings.
    forMembers: () => ({}),
    ifOmitted: 'keep',
    syntax: 'boolean',
    flags: {
      '--local-reads':
        'experimental: serve linearizable reads from the nearest member; writes get slower',
      '--no-local-reads': 'turn local reads off',
    },
  }),
  jurisdiction: setting({
    description: 'The jurisdiction in which all members must run',
    create: jurisdiction,
    // It is part of the tenant's ID, so only the current value is accepted, and only `create` has a flag.
    patch: v.nullable(jurisdiction),
    record: v.nullable(jurisdiction),
    unset: null,
    equals: Object.is,
    forMembers: null,
    ifOmitted: 'keep',
    syntax: 'text',
    flags: {},
  }),
  labels: setting({
    description: 'Your own name-value pairs',
    create: labels,
    patch: v.nullable(labelsOf(v.nullable(labelValue))),
    record: v.record(v.string(), v.string()),
    unset: {},
    equals: (a, b) => Object.keys({ ...a, ...b }).every((name) => a[name] === b[name]),
    forMembers: null,
    ifOmitted: 'reset',
    syntax: 'labels',
    flags: { '--label <name=value>': 'add a label (repeatable)' },
  }),
  quota_bytes: setting({
    description: "The storage quota of the tenant, or `null` for the deployment's default",
    create: quotaBytes,
    patch: quotaBytes,
    record: v.nullable(wholeNumber),
    unset: null,
    equals: Object.is,
    forMembers: (bytes) => ({ quotaBytes: BigInt(bytes ?? 0) }),
    ifOmitted: 'reset',
    syntax: 'limit',
    flags: {
      '--quota-bytes <number>': 'storage quota in bytes, or "none" for the deployment’s default',
    },
  }),
  requests_per_second: setting({
    description: 'The rate limit of the tenant, or `null` for no limit',
    create: requestsPerSecond,
    patch: requestsPerSecond,
    record: v.nullable(wholeNumber),
    unset: null,
    equals: Object.is,
    forMembers: (rate) => ({ requestsPerSecond: rate ?? 0 }),
    ifOmitted: 'reset',
    syntax: 'limit',
    flags: { '--requests-per-second <number>': 'rate limit, or "none" for no limit' },
  }),
  history: setting({
    description:
      'How much history to keep: `all`, a duration such as `30d`, or `fit` to compact the oldest history when the quota is nearly reached. Absent or `null` for the default',
    create: history,
    patch: history,
    record: v.optional(v.nullable(v.string())),
    unset: null,
    equals: Object.is,
    forMembers: (text) => ({ history: text ?? '' }),
    ifOmitted: 'keep',
    syntax: 'text',
    flags: {
      '--history <policy>':
        'history to keep: "all", a duration like 30d, "fit" for as much as fits the quota, or "default"',
    },
  }),
} satisfies Record<string, Record<keyof Setting<unknown>, unknown>>;

type SettingName = keyof typeof tenantSettings;
type SchemaKind = 'create' | 'patch' | 'record';

/** The table as a list, for code that treats all settings alike. */
export const settingList = Object.entries(tenantSettings).map(([name, row]) => ({
  ...(row as Setting<unknown>),
  name: name as SettingName,
  isOptional: row.record.type === 'optional',
}));
type ListedSetting = (typeof settingList)[number];

/** Builds an object with a field for each setting for which `valueFor` returns a value. */
export function mapSettings(valueFor: (setting: ListedSetting) => unknown): object {
  const entries = settingList.map((row) => [row.name, valueFor(row)]);
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

const schemaFor = <Kind extends SchemaKind>(kind: Kind) =>
  v.strictObject(
    mapSettings((row) => row[kind]) as {
      [Name in SettingName]: (typeof tenantSettings)[Name][Kind];
    },
  );

export const recordSettings = schemaFor('record');
export const creationSettings = v.partial(schemaFor('create'));
/** The body of PATCH. It is a merge patch (RFC 7396), so null deletes a field. */
export const tenantPatch = v.partial(v.strictObject({ ...schemaFor('patch').entries, state }));
/** The settings that a file for `quorate apply` can give a tenant. Null overrides the file's default. */
export const declaredSettings = v.strictObject({
  ...tenantPatch.entries,
  size: v.optional(v.nullable(size)),
  state: v.optional(v.nullable(state)),
});

export type Settings = v.InferOutput<typeof recordSettings>;
export type SomeSettings = { readonly [Name in SettingName]?: Settings[Name] | undefined };
export type SettingsPatch = { readonly [Name in SettingName]?: Settings[Name] | null | undefined };

/** Null and undefined stand for the unset value. */
export const isSameValue = ({ equals, unset }: ListedSetting, a: unknown, b: unknown): boolean =>
  equals(a ?? unset, b ?? unset);

export const isSet = (row: ListedSetting, settings: SettingsPatch): boolean =>
  !isSameValue(row, settings[row.name], null);

/** The settings of a new record: those of `source`, and the unset value for the others. */
export function settingsFrom(source: SomeSettings & Pick<Settings, 'size'>): Settings {
  return mapSettings((row) =>
    row.isOptional && !isSet(row, source) ? undefined : (source[row.name] ?? row.unset),
  ) as Settings;
}

/**
 * The settings of `wanted` that differ from the current ones. An optional setting that is reset
 * stays in the record, so that the tenant's job knows to remove it from the group.
 */
export function changedSettings(current: Settings, wanted: SettingsPatch): Partial<Settings> {
  return mapSettings((row) => {
    const value = wanted[row.name];
    if (value === undefined || isSameValue(row, value, current[row.name])) return undefined;
    return value ?? row.unset;
  });
}

/** Null removes one label, or all of them. */
export function mergedLabels(current: LabelsPatch, patch: LabelsPatch): Settings['labels'] {
  const all = Object.entries({ ...(patch !== null && current), ...patch });
  return Object.fromEntries(all.filter((entry): entry is [string, string] => entry[1] !== null));
}
export type LabelsPatch = v.InferOutput<typeof tenantPatch>['labels'];

/** The most changes that one request to POST /admin/plan can check, within a Worker's subrequest limit. */
export const planItemsMax = 100;

/** Why no new tenant can have this name, or null if one can. */
export function newNameProblem(name: string): string | null {
  if (name === defaultTenant) return `${name} exists in every deployment and cannot be created`;
  if (isScratchName(name)) return `${name} is reserved for drills`;
  // It would not be a valid host name below TENANT_HOST (RFC 1123).
  return /^-|-$/.test(name) ? `${name}: a tenant name cannot start or end with a hyphen` : null;
}

/** Why a tenant of this size and jurisdiction cannot run in these regions, or null if it can. */
export function regionsProblem(
  chosen: readonly string[],
  members: number,
  home: Jurisdiction | null,
): string | null {
  if (chosen.length > members)
    return `${chosen.length} regions were given, but the size is ${members}`;
  return jurisdictionProblem(chosen, home);
}

/** Why a tenant cannot have these replicas or local reads, starting with the setting's name. Null if it can. */
export function readSettingsProblem(tenant: {
  readonly size: number;
  readonly jurisdiction: Jurisdiction | null;
  readonly replicas?: readonly string[] | undefined;
  readonly local_reads?: boolean | undefined;
}): string | null {
  const { size, replicas = [] } = tenant;
  const outside = jurisdictionProblem(replicas, tenant.jurisdiction);
  if (outside !== null) return `replicas: ${outside}`;
  if (!tenant.local_reads || size + replicas.length <= localReadsMembersMax) return null;
  return `local_reads: allows at most ${localReadsMembersMax} members, but the size is ${size} and replicas lists ${replicas.length} more`;
}

function jurisdictionProblem(chosen: readonly string[], home: Jurisdiction | null): string | null {
  const allowed: readonly string[] = home === null ? chosen : jurisdictions[home];
  const outside = chosen.find((region) => !allowed.includes(region));
  return outside === undefined ? null : `${outside} is not in ${home}`;
}
