/** The newest backup of each tenant, or all backups of the selected one. */

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import { searchShortcut, useShortcuts } from '../../core/keyboard.ts';
import { hrefOf, route } from '../../core/route.ts';
import { adminBase, call } from '../../core/service.ts';
import { Ago } from '../../shared/ago.tsx';
import { Stale, useQuery, Waiting } from '../../shared/query.tsx';
import { toneClass } from '../../shared/states.ts';
import { Table } from '../../shared/table.tsx';
import { count, formatTimestamp, size } from '../../shared/text.ts';
import { fetchScope } from '../tenants/registry.ts';
import { DeploymentRestore } from './restore-deployment.tsx';
import { type Backup, RestoreTenant } from './restore-tenant.tsx';
import { Schedule } from './schedule.tsx';
import {
  type BackupStatus,
  BackupWarnings,
  restoreChanges,
  sentence,
  useBackupStatus,
} from './status.tsx';

/** A tenant whose backups have always failed has only `tenant` and `fault`. */
type Newest = Admin['backups']['items'][number];

const everyMs = 60_000;
const roundEveryMs = 3_000;
const pagesMax = 20;
const stepRows = 200;

const linkTo = (path: string) => hrefOf({ tenant: null, page: 'backups', path, options: {} });

export function Backups(): JSX.Element {
  const { path } = route.value;
  const { data: scope } = useQuery(fetchScope, []);
  const [chosen, choose] = useState<Backup | null>(null);
  const onRestore = scope === 'operator' || scope === 'tenants:write' ? choose : null;
  return (
    <main class="page">
      {path ? (
        <TenantBackups key={path} tenant={path} onRestore={onRestore} />
      ) : (
        <AllBackups onRestore={onRestore} isOperator={scope === 'operator'} />
      )}
      {chosen && <RestoreTenant backup={chosen} onClose={() => choose(null)} />}
    </main>
  );
}

interface ListProps {
  /** Null if the user may not restore. */
  readonly onRestore: ((backup: Backup) => void) | null;
}

async function fetchNewestBackups(signal: AbortSignal): Promise<Newest[]> {
  const all: Newest[] = [];
  for (let pages = 0, cursor = ''; pages < pagesMax; pages++) {
    const url = `${adminBase}/backups?limit=1000${cursor}`;
    const page = await call<Admin['backups']>(url, { signal });
    all.push(...page.items);
    if (page.next_cursor === null) break;
    cursor = `&cursor=${page.next_cursor}`;
  }
  return all.sort((a, b) => Number(!a.fault) - Number(!b.fault));
}

function AllBackups({
  onRestore,
  isOperator,
}: ListProps & { readonly isOperator: boolean }): JSX.Element {
  const [isInRound, setInRound] = useState(false);
  const { data, fault } = useQuery(fetchNewestBackups, [restoreChanges.value, isInRound], everyMs);
  const { data: status } = useBackupStatus(isInRound ? roundEveryMs : everyMs);
  useEffect(() => setInRound(status?.schedule?.next_round_at === null), [status]);
  const [search, setSearch] = useState('');
  const [rowsMax, setRowsMax] = useState(stepRows);
  useShortcuts([searchShortcut]);
  if (!data) return <Waiting fault={fault} />;
  const good = status?.failing ? 'may be out of date' : 'backed up';
  // After a restore, the ID that an application has saved belongs to an older row of its tenant.
  const owner = data.find(({ id }) => id === search)?.tenant;
  const found = data.filter(({ tenant }) => tenant.includes(search) || tenant === owner);
  return (
    <>
      <h1>Backups</h1>
      <p class="lead">
        {status?.scheduled === false ? (
          <>
            Scheduled backups are off. To turn them on, set <code>QUORATE_BACKUP_EVERY</code> and{' '}
            <code>QUORATE_BACKUP_TO</code>, or bind an R2 bucket as <code>QUORATE_BACKUPS</code>.
          </>
        ) : (
          'Idle tenants are skipped, so an old backup of an idle tenant is still up to date.'
        )}
      </p>
      <Stale fault={fault} />
      {status?.schedule && (
        <Schedule
          schedule={status.schedule}
          keyId={status.key_id}
          onStarted={onRestore && (() => setInRound(true))}
        />
      )}
      <BackupWarnings status={status} />
      {status && <DeploymentRestore status={status} mayRestore={isOperator} />}
      <input
        id="search"
        class="backups-search"
        type="search"
        placeholder="Search tenants"
        aria-label="Search tenants"
        spellcheck={false}
        onInput={(event) => setSearch(event.currentTarget.value.trim().toLowerCase())}
      />
      {found.length > 0 && (
        <Table
          name="backups"
          headings={['Tenant', 'Last backup', 'Size', 'Revision', 'Status', '']}
        >
          {found.slice(0, rowsMax).map((item) => (
            <tr key={item.backup ?? item.tenant}>
              <td>
                <a class="link" href={linkTo(item.tenant)}>
                  {item.tenant}
                </a>{' '}
                <Owner item={item} status={status} />
              </td>
              <Cells item={item} problem={item.fault} good={good} onRestore={onRestore} />
            </tr>
          ))}
        </Table>
      )}
      {found.length > rowsMax && (
        <div class="after">
          <button type="button" onClick={() => setRowsMax(rowsMax + stepRows)}>
            Show more ({count(found.length)} in total)
          </button>
        </div>
      )}
      {found.length === 0 && (
        <p class="hint">
          {search ? 'No tenants match. ' : 'No backups yet.'}
          {search && (
            <a class="link" href={linkTo(search)}>
              Look for backups of a deleted or lost tenant named {search}
            </a>
          )}
        </p>
      )}
    </>
  );
}

function TenantBackups({
  tenant,
  onRestore,
}: ListProps & { readonly tenant: string }): JSX.Element {
  const [checks, setChecks] = useState(0);
  const url = `${adminBase}/backups?tenant=${encodeURIComponent(tenant)}${checks > 0 ? '&check=1' : ''}`;
  const { data, fault } = useQuery(
    async (signal) => ({ checks, ...(await call<{ items: Backup[] }>(url, { signal })) }),
    [url, checks],
  );
  const { data: status } = useBackupStatus();
  const isVerifying = data?.checks !== checks && !fault;
  return (
    <>
      <h1>
        <a class="link soft" href={linkTo('')}>
          Backups
        </a>{' '}
        <span class="soft">/</span> {tenant}
      </h1>
      <p class="lead">You can restore a backup as a copy, or replace the tenant's data with it.</p>
      {fault && <p class="fault">{sentence(fault.message)}</p>}
      {!data && !fault && <p class="hint">Loading…</p>}
      {data?.items.length === 0 && <p class="hint">This tenant has no backups.</p>}
      {data && data.items.length > 0 && (
        <>
          <button
            type="button"
            class="framed"
            aria-disabled={isVerifying}
            onClick={() => isVerifying || setChecks(checks + 1)}
          >
            {isVerifying ? 'Verifying…' : 'Verify backups'}
          </button>
          <Table name="backups" headings={['Taken', 'Age', 'Size', 'Revision', 'Status', '']}>
            {data.items
              .toSorted((a, b) => b.taken_at.localeCompare(a.taken_at))
              .map((item) => (
                <tr key={item.backup}>
                  <td title={item.backup}>
                    {formatTimestamp(Date.parse(item.taken_at))}{' '}
                    <Owner item={item} status={status} />
                  </td>
                  <Cells
                    item={item}
                    problem={item.check === 'ok' ? undefined : item.check}
                    good={`${item.check ? 'verified' : 'not verified'}${keyNote(item.key_id)}`}
                    onRestore={item.check === undefined || item.check === 'ok' ? onRestore : null}
                  />
                </tr>
              ))}
          </Table>
        </>
      )}
    </>
  );
}

const keyNote = (keyId: string | undefined) =>
  keyId === undefined ? '' : keyId === 'none' ? ', not encrypted' : `, key ${keyId}`;

interface CellsProps extends ListProps {
  readonly item: Newest;
  readonly problem: string | undefined;
  /** The status if there is no problem. */
  readonly good: string;
}

function Cells({ item, problem, good, onRestore }: CellsProps): JSX.Element {
  const { taken_at: takenAt, bytes, revision } = item;
  return (
    <>
      <td class="number" title={takenAt && formatTimestamp(Date.parse(takenAt))}>
        {takenAt ? <Ago ms={Date.parse(takenAt)} /> : 'never'}
      </td>
      <td class="number">{bytes !== undefined && size(bytes)}</td>
      <td class="number is-wide">{revision !== undefined && count(revision)}</td>
      <td class={problem ? `backups-problem ${toneClass('backups failing')}` : 'soft'}>
        {problem ? sentence(problem) : good}
      </td>
      <td>
        {onRestore && item.backup && (
          <button type="button" onClick={() => onRestore(item as Backup)}>
            Restore…
          </button>
        )}
      </td>
    </>
  );
}

function Owner({
  item,
  status,
}: {
  readonly item: Newest;
  readonly status: BackupStatus | null;
}): JSX.Element | null {
  if (item.owner !== 'former') return null;
  if (status?.started_empty)
    return (
      <span class="badge" title="This backup is from before the deployment started empty.">
        not restored
      </span>
    );
  if (item.same_origin)
    return (
      <span class="badge" title="This backup is from before the tenant was restored or emptied.">
        earlier data
      </span>
    );
  return (
    <span class="badge" title="This backup is from a previous tenant with the same name.">
      previous tenant
    </span>
  );
}
