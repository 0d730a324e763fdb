/** A tenant's leases, with their keys and the time that they have left. */

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import { searchShortcut, useShortcuts } from '../../core/keyboard.ts';
import { displayName } from '../../core/names.ts';
import type { PageProps } from '../../core/page-props.ts';
import { hrefOf, navigate, route } from '../../core/route.ts';
import { baseOf, call } from '../../core/service.ts';
import { Freshness, usePause } from '../../live/pause.tsx';
import { useClock } from '../../shared/clock.ts';
import { ConfirmButton } from '../../shared/confirm.tsx';
import { PageLinks } from '../../shared/page-links.tsx';
import { Stale, useQuery, Waiting } from '../../shared/query.tsx';
import { Table } from '../../shared/table.tsx';
import { count, formatRemaining, pluralize } from '../../shared/text.ts';
import { notify, notifyWriteError } from '../../shared/toasts.tsx';
import { nameIn, type WireKey } from '../keys/state/wire.ts';
import './leases.css';

/** The API lists at most this many keys of a lease. */
const listedKeysMax = 100;
const shownKeysMax = 3;
const pollMs = 5_000;
const graceSeconds = 2;
const refreshSeconds = { min: 5, max: 86_400 };

/** A search stops after this many pages, or once it has enough matches for a page of its own. */
const searchLimits = { pages: 20, pageSize: 1_000, matches: 100 };

type Lease = V1['leases']['leases'][number];

const hexOf = (id: string) => BigInt(id).toString(16).padStart(16, '0');

/** The API lists leases by ID and has no search, so they are filtered and sorted here. */
async function findLeases(
  base: string,
  from: string | undefined,
  text: string,
  signal: AbortSignal,
) {
  const has = (name: string) => name.toLowerCase().includes(text);
  /** Returns the lease with its matching keys first, or nothing if it does not match. */
  const search = async (lease: Lease): Promise<Lease[]> => {
    const { id, keys: listed = [] } = lease;
    if (has(id) || has(hexOf(id))) return [lease];
    const { keys = [] } =
      listed.length < listedKeysMax
        ? lease
        : await call<V1['leaseState']>(`${base}/${id}?keys=1`, { signal }).catch((error) => {
            if (error.code === 'lease-not-found') return lease;
            throw error;
          });
    const { true: found, false: others = [] } = Object.groupBy(
      keys,
      (key) => `${has(nameIn(key))}`,
    );
    return found ? [{ ...lease, keys: [...found, ...others] }] : [];
  };
  const query = new URLSearchParams({
    keys: '1',
    ...(text && { limit: String(searchLimits.pageSize) }),
  });
  const leases: Lease[] = [];
  let cursor = from ?? null;
  for (let pages = 0; pages < searchLimits.pages; pages++) {
    if (cursor) query.set('cursor', cursor);
    const page = await call<V1['leases']>(`${base}?${query}`, { signal });
    for (const lease of page.leases) leases.push(...(await search(lease)));
    cursor = page.next_cursor;
    if (!text || cursor === null || leases.length >= searchLimits.matches) break;
  }
  // Renewals would reorder a list that is sorted by expiry, and move each Revoke button.
  const nameOf = ({ keys: [first] = [] }: Lease) => (first === undefined ? '' : nameIn(first));
  leases.sort(
    (a, b) => Number(!nameOf(a)) - Number(!nameOf(b)) || nameOf(a).localeCompare(nameOf(b)),
  );
  return { leases, next_cursor: cursor, atMs: Date.now() };
}

export function Leases({ tenant, caller }: PageProps): JSX.Element {
  const { cursor } = route.value.options;
  const base = `${baseOf(tenant)}/v1/leases`;
  const [search, setSearch] = useState('');
  const [state, setState] = useState('');
  // No watch reports a new lease, so the page polls for as long as its leases keep changing.
  const pause = usePause({ tenant, state, traffic: '', isUnsettled: false, everyMs: pollMs });
  const { data, fault, refetch } = useQuery(
    (signal) => findLeases(base, cursor, search.trim().toLowerCase(), signal),
    [base, cursor, search, pause.everyMs],
    pause.everyMs,
  );
  useEffect(() => setState(data?.leases.map(({ id }) => id).join() ?? ''), [data]);
  useShortcuts([searchShortcut]);
  useClock(1_000);
  // This goes on during a pause. By the time a lease is due, its renewal or its expiry has woken the
  // tenant anyway.
  useEffect(() => {
    if (!data?.leases.length) return;
    const due = Math.min(refreshSeconds.max, ...data.leases.map(({ ttl }) => ttl + graceSeconds));
    const timer = setTimeout(refetch, 1_000 * Math.max(refreshSeconds.min, due));
    return () => clearTimeout(timer);
  }, [data]);
  if (!data) return <Waiting fault={fault} />;
  const elapsedSeconds = (Date.now() - data.atMs) / 1_000;
  const revoke = async (id: string) => {
    try {
      await call(`${base}/${id}`, { method: 'DELETE' });
      notify({ text: 'Revoked the lease.' });
    } catch (error) {
      notifyWriteError(error, 'revoke the lease');
    }
    refetch();
  };
  return (
    <main class="page">
      <header class="leases-head">
        <h1>Leases</h1>
        <Freshness {...pause} atMs={data.atMs} />
        <input
          id="search"
          type="search"
          value={search}
          placeholder="Key or lease ID"
          aria-label="Search keys and lease IDs"
          spellcheck={false}
          onInput={(event) => {
            setSearch(event.currentTarget.value);
            if (cursor) navigate({ options: {} }, 'replace');
          }}
        />
      </header>
      <p class="lead">
        If a client stops renewing its lease, the lease expires and its keys are deleted.
      </p>
      <Stale fault={fault} />
      {data.leases.length === 0 ? (
        <p class="hint">
          {search ? 'No leases match' : 'There are no leases'}
          {cursor || data.next_cursor ? ' on this page.' : '.'}
        </p>
      ) : (
        <Table name="leases" headings={['Keys', 'Expires', 'TTL', 'ID', 'ID in etcdctl', '']}>
          {data.leases.map(({ id, ttl, granted_ttl: granted, keys = [] }) => (
            <tr key={id}>
              <td>
                <Keys tenant={tenant} keys={keys} />
              </td>
              <td class="number">
                <i class="leases-left">
                  <i
                    style={{
                      width: `${Math.max(0, Math.min(100, (100 * (ttl - elapsedSeconds)) / granted))}%`,
                    }}
                  />
                </i>
                {ttl - elapsedSeconds >= 1 ? `in ${formatRemaining(ttl - elapsedSeconds)}` : 'due'}
              </td>
              <td class="number">
                <span class="soft is-narrow">TTL </span>
                {formatRemaining(granted)}
              </td>
              <td class="mono soft">{id}</td>
              <td class="mono soft is-wide">{hexOf(id)}</td>
              <td>
                {caller && caller.write.length > 0 && (
                  <ConfirmButton
                    label="Revoke"
                    action={
                      keys.length > 0 ? `Revoke lease and delete ${keyCount(keys)}` : 'Revoke lease'
                    }
                    detail={`This revokes lease ${id}, deletes its keys, and releases any lock that is held with it.`}
                    onConfirm={() => revoke(id)}
                  />
                )}
              </td>
            </tr>
          ))}
        </Table>
      )}
      <PageLinks items="leases" nextCursor={data.next_cursor} />
    </main>
  );
}

const keyCount = ({ length }: readonly WireKey[]): string =>
  length !== listedKeysMax ? pluralize(length, 'key') : `${count(length)} or more keys`;

function Keys({ tenant, keys }: { tenant: string; keys: readonly WireKey[] }): JSX.Element {
  if (keys.length === 0) return <span class="soft">no keys</span>;
  return (
    <>
      {keys
        .slice(0, shownKeysMax)
        .map(nameIn)
        .map((path) => (
          <a
            key={path}
            class="link mono"
            href={hrefOf({ tenant, page: 'keys', path, options: {} })}
          >
            <bdi>{displayName(path)}</bdi>
          </a>
        ))}
      {keys.length > shownKeysMax && <span class="soft">{keyCount(keys)} in total</span>}
    </>
  );
}
