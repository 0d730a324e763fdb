/** The Locks page: who holds each lock or leads each election, and who is waiting. */

import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import { searchShortcut, useShortcuts } from '../../core/keyboard.ts';
import { displayName, nameToBytes } from '../../core/names.ts';
import type { PageProps } from '../../core/page-props.ts';
import { hrefOf, navigate, route } from '../../core/route.ts';
import { baseOf, call, type RequestError } from '../../core/service.ts';
import { Ago } from '../../shared/ago.tsx';
import { useClock } from '../../shared/clock.ts';
import { ConfirmButton } from '../../shared/confirm.tsx';
import { Curl } from '../../shared/example.tsx';
import { Stale, useQuery, Waiting } from '../../shared/query.tsx';
import { Table } from '../../shared/table.tsx';
import { count, formatDuration, formatTimestamp } from '../../shared/text.ts';
import { notify, notifyWriteError } from '../../shared/toasts.tsx';
import { covers } from '../keys/state/key-scope.ts';
import { nameIn, percentEncode } from '../keys/state/wire.ts';
import { useLockChanges } from './lock-changes.ts';
import './locks.css';

type Contender = Lock['queue'][number];

type Lock = V1['locks']['locks'][number];

const kinds = {
  lock: {
    title: 'Locks',
    headings: ['Name', 'Holder', 'Requested', 'Expires in', 'Waiting', 'Fencing token', ''],
    label: 'Release',
    action: 'Release lock',
    detail: (name: string) =>
      `The current holder loses the lock “${name}”, and the next waiting client acquires it.`,
    done: (name: string) => `Released ${name}.`,
  },
  election: {
    title: 'Elections',
    headings: ['Name', 'Leader', 'Requested', 'Expires in', 'Candidates', 'Fencing token', ''],
    label: 'Resign',
    action: 'Force the leader to resign',
    detail: (name: string) =>
      `The current leader of “${name}” steps down, and the next candidate becomes the leader.`,
    done: (name: string) => `The leader of ${name} has resigned.`,
  },
} as const;

const shownMax = 200;
const shownWaiting = 3;
/** Renewals change no key, so the page refetches after a fraction of the shortest remaining TTL. */
const refreshesPerTtl = 4;
const pauseMinMs = 3_000;
const pauseMaxMs = 3_600_000;

export function Locks({ tenant, caller }: PageProps): JSX.Element {
  const { prefix = '' } = route.value.options;
  const url = `${baseOf(tenant)}/v1/locks?limit=${shownMax}&prefix=${percentEncode(nameToBytes(prefix))}`;
  const { data, fault, refetch } = useQuery(
    async (signal) => ({ ...(await call<V1['locks']>(url, { signal })), askedMs: Date.now() }),
    [url],
  );
  useLockChanges(tenant, caller?.read ?? [], refetch);
  useClock(1_000);
  useEffect(() => {
    // The watch does not report that a blocking key is gone.
    const shown = data?.locks.flatMap((lock) => (lock.blocked_by ? [lock, ...lock.queue] : lock));
    const left = shown?.flatMap((each) => each.expires_in ?? []) ?? [];
    if (left.length === 0) return;
    const nextMs = (Math.min(...left) * 1_000) / refreshesPerTtl;
    const timer = setTimeout(refetch, Math.min(pauseMaxMs, Math.max(pauseMinMs, nextMs)));
    return () => clearTimeout(timer);
  }, [data]);
  useShortcuts([searchShortcut]);
  if (!data) return <Waiting fault={fault} />;
  const { locks, next_cursor: more, askedMs: fetchedMs } = data;
  const mayRelease = (lock: Lock) =>
    caller?.write.some((range) => covers(range, `${nameOf(lock)}/`)) ?? false;
  return (
    <main class="page">
      <h1>Locks and elections</h1>
      <Stale fault={fault} />
      {locks.length === 0 && !prefix ? (
        <NoLocks tenant={tenant} mayTake={(caller?.write.length ?? 0) > 0} />
      ) : (
        <>
          <input
            id="search"
            class="locks-search mono"
            type="search"
            aria-label="Name prefix"
            placeholder="Filter by name prefix"
            spellcheck={false}
            value={prefix}
            onInput={({ currentTarget: { value } }) =>
              navigate({ options: value ? { prefix: value } : {} }, 'replace')
            }
          />
          {Object.entries(kinds).map(([kind, { title, headings }]) => {
            const listed = locks.filter((lock) => lock.kind === kind);
            return (
              listed.length > 0 && (
                <section key={kind} class="locks-kind">
                  <h2>
                    {title} <span class="badge">{count(listed.length)}</span>
                  </h2>
                  <Table name={`${kind}s`} headings={headings}>
                    {listed.map((lock) => (
                      <LockRow
                        key={lock.name}
                        tenant={tenant}
                        lock={lock}
                        fetchedMs={fetchedMs}
                        mayRelease={mayRelease(lock)}
                      />
                    ))}
                  </Table>
                </section>
              )
            );
          })}
          {locks.length === 0 && <p class="hint">No locks match this prefix.</p>}
          {more && (
            <p class="hint">
              Showing the first {count(locks.length)} locks. Use the filter to find others.
            </p>
          )}
        </>
      )}
    </main>
  );
}

const nameOf = (lock: Lock): string =>
  nameIn({ key: lock.name, ...(lock.name_encoding && { key_encoding: lock.name_encoding }) });

interface LockRowProps {
  readonly tenant: string;
  readonly lock: Lock;
  readonly fetchedMs: number;
  readonly mayRelease: boolean;
}

function LockRow({ tenant, lock, fetchedMs, mayRelease }: LockRowProps): JSX.Element {
  const name = nameOf(lock);
  const labels = kinds[lock.kind];
  const isOpen = route.value.path === name;
  const release = async () => {
    const url = `${baseOf(tenant)}/v1/locks/${percentEncode(nameToBytes(name))}`;
    try {
      await call(url, { method: 'DELETE', headers: { 'if-match': `"${lock.token}"` } });
      notify({ text: labels.done(displayName(name)) });
    } catch (error) {
      const isLost = (error as RequestError).code === 'lock-lost';
      const reason = isLost
        ? 'the holder that you saw no longer holds it, so nothing was changed.'
        : error;
      notifyWriteError(reason, `release ${displayName(name)}`);
    }
  };
  return (
    <>
      <tr>
        <td>
          <a
            class="mono locks-name"
            title={`Show the keys that store this ${lock.kind}`}
            href={hrefOf({ tenant, page: 'keys', path: `${name}/`, options: {} })}
          >
            <bdi>{displayName(name)}</bdi>
          </a>
        </td>
        <td>
          {lock.blocked_by ? <Blocker name={nameIn(lock.blocked_by)} /> : <Owner of={lock} />}
        </td>
        <td class="number">
          <Since at={lock.since} />
        </td>
        <td class="number">
          <TimeRemaining seconds={lock.expires_in} fetchedMs={fetchedMs} />
        </td>
        <td>
          {lock.waiting === 0 ? (
            <span class="soft is-wide">0</span>
          ) : (
            <a
              class="locks-waiting"
              aria-expanded={isOpen}
              href={hrefOf({ ...route.value, path: isOpen ? '' : name })}
            >
              <Waiters lock={lock} />
            </a>
          )}
        </td>
        <td class="number soft is-wide">{count(lock.token)}</td>
        <td>
          {mayRelease && !lock.blocked_by && (
            <ConfirmButton
              label={labels.label}
              action={labels.action}
              detail={labels.detail(displayName(name))}
              onConfirm={release}
            />
          )}
        </td>
      </tr>
      {isOpen &&
        lock.queue.map((contender, index) => (
          <tr key={contender.token} class="locks-queued">
            <td class="soft">{index === 0 ? 'next' : `${index + 1}.`}</td>
            <td>
              <Owner of={contender} />
            </td>
            <td class="number">
              <Since at={contender.since} />
            </td>
            <td class="number">
              <TimeRemaining seconds={contender.expires_in} fetchedMs={fetchedMs} />
            </td>
            <td class="is-wide" />
            <td class="number soft is-wide">{count(contender.token)}</td>
            <td class="is-wide" />
          </tr>
        ))}
    </>
  );
}

function Waiters({ lock: { queue, waiting } }: { readonly lock: Lock }): JSX.Element {
  return (
    <>
      <span class="number">{count(waiting)}</span> waiting:{' '}
      {queue.slice(0, shownWaiting).map((contender, index) => (
        <span key={contender.token}>
          {index > 0 && ', '}
          <Owner of={contender} />
        </span>
      ))}
    </>
  );
}

function Owner({ of: { owner } }: { readonly of: Contender }): JSX.Element {
  if (!owner) return <span class="soft">{owner === null ? 'binary name' : 'unnamed'}</span>;
  return <bdi title={owner}>{displayName(owner)}</bdi>;
}

function Blocker({ name }: { readonly name: string }): JSX.Element {
  return (
    <span class="locks-blocked">
      Blocked by the key <bdi class="mono">{displayName(name)}</bdi>. Rename the lock so that no
      other keys are under its name.
    </span>
  );
}

function Since({ at }: { readonly at: string | null }): JSX.Element {
  if (at === null) return <span class="soft">unknown</span>;
  return (
    <span title={formatTimestamp(Date.parse(at))}>
      <span class="soft is-narrow">requested </span>
      <Ago ms={Date.parse(at)} />
    </span>
  );
}

interface TimeRemainingProps {
  readonly seconds: number | null;
  readonly fetchedMs: number;
}

function TimeRemaining({ seconds, fetchedMs }: TimeRemainingProps): JSX.Element {
  if (seconds === null)
    return (
      <span class="locks-lasting" title="The blocking key has no lease.">
        never <span class="is-narrow">expires</span>
      </span>
    );
  const left = seconds - (Date.now() - fetchedMs) / 1_000;
  return (
    <>
      <span class="soft is-narrow">expires {left >= 1 && 'in '}</span>
      {left < 1 ? 'now' : formatDuration(left)}
    </>
  );
}

function NoLocks(props: { readonly tenant: string; readonly mayTake: boolean }): JSX.Element {
  const url = baseOf(props.tenant).replace(/\/t\/default$/, '');
  return (
    <>
      <p class="lead">No locks are held. A lock appears here as soon as a client acquires it.</p>
      {props.mayTake && (
        <Curl url={`${url}/v1/locks/locks/job`} body={{ ttl: '60s', owner: 'me' }} />
      )}
    </>
  );
}
