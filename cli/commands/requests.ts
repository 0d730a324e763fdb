/** Sends the requests of the administration commands. */

import { inPath, type Key } from '../../client/keys/item.ts';
import { type ConnectOptions, urlsIn } from '../../client/options.ts';
import type { ApiRequest } from '../../client/transport/calls.ts';
import { queryOf, rangeQuery } from '../../client/transport/query.ts';
import { isScratchId } from '../../src/common/protocol/drill.ts';
import type { Tenant } from '../../src/common/protocol/responses/tenant.ts';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { type Connection, callsWith } from './connection.ts';
import { warn } from './flags.ts';

export type Json = Record<string, unknown>;

/** This is longer than the service's own deadlines for creating a group and for moving members. */
export const adminTimeoutMs = 70_000;

export type Endpoint = Pick<Connection, 'calls' | 'timeoutMs'> & {
  /**
   * Set if the command waits for an operation that continues in the background, so that a 202 is
   * not reported.
   */
  readonly waits?: true;
  readonly onHeaders?: (headers: Headers) => void;
};

export async function requestJson<T = Json>(
  { calls, timeoutMs = adminTimeoutMs, waits, onHeaders }: Endpoint,
  method: ApiRequest['method'],
  path: string,
  body?: object,
  headers: Readonly<Record<string, string>> = {},
): Promise<T> {
  const text = body === undefined ? {} : { body: JSON.stringify(body) };
  const kind = method === 'GET' ? 'read' : 'write';
  const response = await calls.open(
    { method, path, kind, headers, ...text },
    AbortSignal.timeout(timeoutMs),
  );
  onHeaders?.(response.headers);
  if (response.status === 202 && !waits)
    console.error('the operation has started and continues in the background');
  return (response.status === 204 ? {} : await response.json()) as T;
}

/**
 * Returns an endpoint without the tenant's path, because `/admin` belongs to the deployment.
 * `options` may select another tenant or token.
 */
export function adminEndpoint(
  { login, timeoutMs }: Pick<Connection, 'login' | 'timeoutMs'>,
  options?: ConnectOptions,
): Endpoint {
  const server = urlsIn(login.server)
    .map((url) => url.replace(/\/t\/[^/]+\/*$/, ''))
    .join();
  return { calls: callsWith({ ...login, server }, options), timeoutMs };
}

export const tenantPath = (name: string) => `/admin/tenants/${inPath(name, 'a tenant name')}`;

type Filter = Readonly<Record<string, string>>;

/** Reads all tenants, in the largest pages that the service allows. */
export const listTenants = <T = Json>(connection: Connection, filter?: Filter) =>
  listAll<T>(connection, '/admin/tenants', { ...filter, limit: '1000' });

/** Leaves out the scratch tenants of drills, which belong in no file or backup. */
export async function listLastingTenants(connection: Connection, filter?: Filter) {
  return (await listTenants<Tenant>(connection, filter)).filter(({ id }) => !isScratchId(id));
}

/** Warns if the deployment can have tenants that its lists leave out. */
export async function warnOfImplicitTenants(connection: Connection): Promise<void> {
  const page = await requestJson(adminEndpoint(connection), 'GET', '/admin/tenants?limit=1');
  if (page.omits_implicit)
    warn(
      'any implicit tenants (those created by their first request) are left out; to include one, run: quorate tenants create NAME --adopt',
    );
}

/** Describes each move from Workers KV that had not ended at that time. */
async function unfinishedMoves(
  to: Endpoint,
  at?: string | number,
  prefix: Key = '',
  mustExist = false,
) {
  const path = `/v1/moves?${[rangeQuery({ prefix }), queryOf({ at })].filter(Boolean).join('&')}`;
  const headers = mustExist ? { prefer: 'existing-tenant' } : {};
  const { moves } = await requestJson<V1['moves']>(to, 'GET', path, undefined, headers).catch(
    (error) => {
      if (mustExist && error.code === 'tenant-not-found') throw error;
      // A token may not cover the keys, and the tenant may not exist.
      if ([401, 403, 404].includes(error.status)) return { moves: [] };
      throw error;
    },
  );
  return moves.map(({ detail }) => detail);
}

export async function warnOfMoves(to: Endpoint, at?: string | number, prefix?: Key) {
  const moves = await unfinishedMoves(to, at, prefix).catch((error) => [
    `could not check for an unfinished move from Workers KV: ${error.message}`,
  ]);
  for (const move of moves) warn(move);
}

export const allowIncompleteHelp = 'save the file even if a move from Workers KV has uncopied keys';

/**
 * Throws if the tenant does not exist, or lacks keys. Call it before the keys are read, because a read would create the
 * tenant, and a move that ends in between would go unnoticed.
 */
export async function requireAllKeys(
  to: Endpoint,
  {
    at,
    allowIncomplete,
  }: { readonly at?: string | number | undefined; readonly allowIncomplete?: true },
  prefix?: Key,
): Promise<void> {
  const moves = await unfinishedMoves(to, at, prefix, true);
  if (moves.length > 0 && !allowIncomplete)
    throw new Error(`${moves[0]}. To save the file without those keys, pass --allow-incomplete`);
  for (const move of moves) warn(move);
}

const incomplete = new WeakSet<Connection>();

/**
 * Returns whether the service left a tenant out of a list, in which case the command must not
 * report success.
 */
export const hasMissedTenants = (connection: Connection) => incomplete.has(connection);

/** Returns a function that prints the warning of a page, unless an earlier page had the same one. */
export function warningPrinter(): (headers: Headers) => void {
  const printed = new Set<string | null>();
  return (headers) => {
    const warning = headers.get('kv-warning');
    if (warning && !printed.has(warning)) warn(warning);
    printed.add(warning);
  };
}

/** Reads all pages of a list below /admin. */
export async function listAll<T = Json>(
  connection: Connection,
  path: string,
  filter: Filter = {},
): Promise<T[]> {
  const endpoint = { ...adminEndpoint(connection), onHeaders: warningPrinter() };
  const items: T[] = [];
  for (let cursor: string | null = ''; cursor !== null;) {
    const query = new URLSearchParams(filter);
    if (cursor !== '') query.set('cursor', cursor);
    const page: {
      items: T[];
      built_in?: T[];
      invalid?: { error: string }[];
      unchecked?: number;
      totals?: { tenants: number; complete: boolean };
      next_cursor: string | null;
    } = await requestJson(endpoint, 'GET', `${path}?${query}`);
    // `default` and `_system` can need attention, but do not belong in other lists of tenants.
    if (filter.attention) items.push(...(page.built_in ?? []));
    for (const { error } of page.invalid ?? []) {
      console.error(`a tenant is left out, because ${error}`);
      incomplete.add(connection);
    }
    items.push(...page.items);
    cursor = page.next_cursor;
    if (page.totals?.complete === false && cursor === null)
      console.error(`only ${page.totals.tenants} tenants were checked, because there are too many`);
    if (page.unchecked && cursor === null)
      console.error(
        `tenants not yet checked for region-risk: ${page.unchecked}; run this command again`,
      );
  }
  return items;
}
