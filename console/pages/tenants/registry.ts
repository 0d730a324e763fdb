/** The tenants' registry records. Reading them wakes no tenant. */

import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import type { Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { defaultTenant, hrefOf } from '../../core/route.ts';
import { adminBase, call, type RequestError, send } from '../../core/service.ts';
import { type State, toneClass } from '../../shared/states.ts';
import { notify } from '../../shared/toasts.tsx';
import { requireSameId } from './same-id.ts';

/** `default`, or `_system` for the registry and its operator tokens. */
export type BuiltIn = Pick<Tenant, 'name' | 'attention' | 'region_risk'>;

/** How the console names a built-in tenant, and the page for its problem. */
export function builtInPageOf({ name, attention }: BuiltIn): {
  readonly title: string;
  readonly href: string;
} {
  const rest = { path: '', options: {} };
  if (!attention?.includes('token-expiring'))
    return name === defaultTenant
      ? { title: name, href: hrefOf({ tenant: name, page: 'members', ...rest }) }
      : { title: 'Registry', href: hrefOf({ tenant: null, page: 'tenants', ...rest }) };
  return name === defaultTenant
    ? { title: name, href: hrefOf({ tenant: name, page: 'access', ...rest }) }
    : { title: 'Operator tokens', href: hrefOf({ tenant: null, page: 'operators', ...rest }) };
}

/** The state and the advice for each reason. */
const reasons = {
  unfinished: [
    'change pending',
    'The last change has not reached all members yet. It is retried automatically.',
  ],
  corrupt: [
    'data mismatch',
    'The members hold different data. Remove the corrupt member, then add it again.',
  ],
  full: [
    'full',
    'A write did not fit into the quota, so writes that add data are rejected. Raise the quota, or delete keys and compact the history.',
  ],
  'nearly-full': [
    'nearly full',
    'The quota is almost used up. Raise it, or delete keys and compact the history.',
  ],
  'silent-member': ['member unreachable', 'At least one member is not responding.'],
  'no-leader': [
    'no quorum',
    'Too few members are reachable to elect a leader. Only serializable reads work, and they may be out of date.',
  ],
  limited: ['rate limited', 'The tenant exceeded its request rate limit in the last hour.'],
  unsaved: ['backups failing', 'The tenant has no current backup. The Backups page shows why.'],
  members: [
    'wrong member count',
    'The number of voting members differs from the tenant’s configured size.',
  ],
  'token-expiring': [
    'token expiring',
    'A token that is in use expires within 14 days. Create a replacement on the Access page.',
  ],
  'region-risk': ['region risk', 'It may not survive the loss of a region.'],
  'failed-calls': ['calls failed', 'A scheduled call has failed for good. Retry or cancel it.'],
  'held-calls': [
    'calls held',
    'Scheduled calls are held, because the data is a copy. Resume or cancel them.',
  ],
  'overdue-calls': [
    'calls overdue',
    'A scheduled call is more than 10 minutes overdue. Check that the Worker lists its function, and that the tenant is not full.',
  ],
} as const satisfies Record<Reason, readonly [State, string]>;

type Reason = NonNullable<Tenant['attention']>[number];

export const pendingText = (name: string): string =>
  `The change to ${name} was saved, but has not taken effect yet. It is retried automatically.`;

export const isReason = (text: string): text is Reason => Object.hasOwn(reasons, text);

export interface Tenants {
  readonly all: readonly Tenant[];
  readonly deleted: readonly Tenant[];
  /** The built-in tenants that need attention. */
  readonly builtIn: readonly BuiltIn[];
  /** Whether there are more tenants than these. `fetchMatches` then finds the others. */
  readonly isTruncated: boolean;
}

const pageItems = 1_000;
const pagesMax = 5;

export async function fetchTenants(signal: AbortSignal): Promise<Tenants> {
  const [all, deleted] = await Promise.all([
    list('&include=implicit', signal),
    list('&include=default&state=deleted', signal),
  ]);
  const isTruncated = all.isTruncated || deleted.isTruncated;
  return { all: all.items, deleted: deleted.items, builtIn: all.builtIn, isTruncated };
}

/** Returns the largest tenants that match, and the totals. The server scans all tenants for this. */
export function fetchMatches(filter: Record<string, string>, signal: AbortSignal) {
  const query = new URLSearchParams({
    include: 'implicit',
    sort: 'bytes',
    limit: String(pageItems),
    ...filter,
  });
  return call<Admin['tenants']>(`${adminBase}/tenants?${query}`, { signal });
}

async function list(filter: string, signal: AbortSignal) {
  const items: Tenant[] = [];
  const builtIn: BuiltIn[] = [];
  let cursor: string | null = null;
  for (let pages = 0; pages < pagesMax; pages++) {
    const from: string = cursor === null ? '' : `&cursor=${cursor}`;
    const url = `${adminBase}/tenants?limit=${pageItems}${filter}${from}`;
    const page: Admin['tenants'] = await call<Admin['tenants']>(url, { signal });
    items.push(...page.items);
    builtIn.push(...(page.built_in ?? []));
    cursor = page.next_cursor;
    if (cursor === null) break;
  }
  return { items, builtIn, isTruncated: cursor !== null };
}

type MonthlyUsage = Record<'requests' | 'rows_written', number>;

/** Returns the tenant's usage since the first of the month, in UTC. */
export async function fetchMonthlyUsage(id: string, signal: AbortSignal): Promise<MonthlyUsage> {
  const from = `${new Date().toISOString().slice(0, 7)}-01`;
  const to = new Date().toISOString().slice(0, 10);
  const url = `${adminBase}/usage?id=${id}&from=${from}&to=${to}`;
  const { items } = await call<Admin['usage']>(url, { signal });
  const sum = (field: keyof MonthlyUsage) => items.reduce((all, day) => all + day[field], 0);
  return { requests: sum('requests'), rows_written: sum('rows_written') };
}

/** The user's permissions in the admin API. `operator` may also open each tenant. */
export type Scope = Admin['operator']['scope'];

export const fetchScope = async (signal: AbortSignal): Promise<Scope> =>
  (await call<Admin['operator']>(`${adminBase}/me`, { signal })).scope;

/** Every deleted tenant is `unsaved` until the next round has taken its last backup. */
const awaitsLastBackup = ({ state, attention = [] }: Pick<Tenant, 'state' | 'attention'>) =>
  state === 'deleted' && attention.includes('unsaved');

export const needsAttention = (tenant: Tenant): boolean =>
  (tenant.attention ?? []).length > 0 && !awaitsLastBackup(tenant);

export const needsSpace = ({ attention = [] }: Pick<Tenant, 'attention'>): boolean =>
  attention.includes('full') || attention.includes('nearly-full');

/** The built-in tenants' reasons, without those that the row of `default` already shows. */
export const remainingBuiltIn = (
  builtIn: readonly BuiltIn[],
  defaultRecord: Tenant | null,
): BuiltIn[] =>
  builtIn.filter(
    ({ name, attention = [] }) =>
      name !== defaultRecord?.name ||
      attention.some((reason) => !defaultRecord.attention?.includes(reason)),
  );

export function displayState({
  state,
  attention = [],
}: Pick<Tenant, 'state' | 'attention'>): State {
  if (awaitsLastBackup({ state, attention })) return 'backup pending';
  const states = attention.map((reason): State => reasons[reason]?.[0] ?? 'degraded');
  return states.find((found) => toneClass(found) === 'tone-bad') ?? states[0] ?? state;
}

const registryAdvice: Partial<Record<Reason, string>> = {
  unfinished:
    'Background jobs, including backups and alerts, are over 15 minutes late. Check the logs.',
  full: 'The registry is full, so new tenants and usage reports are rejected. Purge unused tenants.',
  'nearly-full':
    'The registry is nearly full. Purge unused tenants, or create new ones in another deployment.',
};

const lastBackupAdvice =
  'The next round of backups saves this deleted tenant once more. If this status outlasts a round, see the Backups page.';

export const advice = ({ name, state, attention = [], region_risk }: Partial<Tenant>): string[] =>
  attention.map(
    (reason) =>
      (name === '_system' && registryAdvice[reason]) ||
      (state === 'deleted' && reason === 'unsaved' && lastBackupAdvice) ||
      (reason === 'region-risk' && region_risk?.detail) ||
      (reasons[reason]?.[1] ?? reason),
  );

/**
 * Changes a tenant's settings, unless they have changed since the form was loaded. In that case, it
 * notifies the user and returns null. Either way, the caller must reload the tenant.
 */
export async function patchTenant(tenant: Pick<Tenant, 'name' | 'id' | 'revision'>, body: object) {
  const { name, revision } = tenant;
  // A new tenant of this name can have the same revision.
  const current = await requireSameId(tenant);
  // The other change can be the user's own, after a lost response.
  if (current && current.revision !== revision && hasPatch(current, body))
    return { data: current, isPending: current.attention?.includes('unfinished') ?? false };
  const headers = { 'if-match': `"${revision}"` };
  try {
    return await send<Tenant>(`${adminBase}/tenants/${name}`, { method: 'PATCH', headers, body });
  } catch (error) {
    if ((error as RequestError).code !== 'precondition-failed') throw error;
    const text = `Nothing was saved, because the settings of ${name} have changed in the meantime. Check the current settings, and make your change again.`;
    notify({ text, isError: true });
    return null;
  }
}

/** Returns whether a merge patch would leave `record` as it is. */
function hasPatch(record: object, patch: object): boolean {
  return Object.entries(patch).every(([field, wanted]) => {
    const value = (record as Record<string, unknown>)[field] ?? null;
    if (wanted === null) return value === null || String(value) === '';
    if (typeof wanted !== 'object' || Array.isArray(wanted))
      return String(value) === String(wanted);
    return hasPatch(value ?? {}, wanted);
  });
}

/** The API's advice about a name that is taken is meant for programs, so a form gives its own. */
export const adviseIfTaken =
  (advice: string) =>
  (error: RequestError): never => {
    if (error.code !== 'tenant-exists') throw error;
    throw new Error(`${error.message.split(';')[0]}. ${advice}`);
  };

/** A tenant's name. An input's `pattern` uses the flag `v`, which needs the hyphen escaped. */
export const namePattern = '^[a-z0-9]([a-z0-9\\-]{0,61}[a-z0-9])?$';
