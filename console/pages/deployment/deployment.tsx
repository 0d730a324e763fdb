/** The whole deployment at a glance. It wakes no tenant except `default`. */
import type { ComponentChildren, JSX } from 'preact';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import { hrefOf } from '../../core/route.ts';
import { adminBase, call, isRetryable } from '../../core/service.ts';
import { type QueryResult, useQuery, Waiting } from '../../shared/query.tsx';
import { MoveCommand } from '../../shared/region-risk.tsx';
import { ago, count, pluralize, size } from '../../shared/text.ts';
import { type BackupStatus, BackupWarnings, useBackupStatus } from '../backups/status.tsx';
import {
  advice,
  builtInPageOf,
  displayState,
  needsSpace,
  type Scope,
} from '../tenants/registry.ts';
import './deployment.css';
import { Badge } from '../../shared/badge.tsx';
import { type State, toneClass } from '../../shared/states.ts';
import { CallsLink } from '../scheduled/calls-link.tsx';
import { fetchDefaultTenant } from '../tenants/default-tenant.ts';
import { FreeSpaceOfOperator } from '../tenants/free-space.tsx';
import { type Node, NodeAdvice, outageKey, outageText, unreachableOf, useNodes } from './nodes.tsx';
import {
  fetchBusiest,
  fetchJobs,
  fetchSummary,
  type Job,
  type Summary,
  withDefault,
} from './summary.ts';

const everyMs = 60_000;
/** The summary scans all tenants, so a deployment with more than these refreshes it less often. */
const scannedPerRefresh = 10_000;

const tenantLink = (path: string, options = {}) =>
  hrefOf({ tenant: null, page: 'tenants', path, options });

export function Deployment(): JSX.Element {
  const nodes = useNodes();
  const outage = outageKey(nodes.data);
  const listed = useQuery(fetchSummary, [outage], everyMs, ({ totals }) =>
    Math.max(1, totals.tenants / scannedPerRefresh),
  );
  const defaultQuery = useQuery(fetchDefaultTenant, [outage], everyMs);
  const summary = { ...listed, data: listed.data && withDefault(listed.data, defaultQuery.data) };
  const reload = () => {
    listed.refetch();
    defaultQuery.refetch();
  };
  const me = useQuery((signal) => call<Admin['operator']>(`${adminBase}/me`, { signal }), []);
  const { scope = null, warnings = [] } = me.data ?? {};
  // This reads every tenant's usage, so it is not repeated.
  const busiest = useQuery(fetchBusiest, []);
  const jobs = useQuery(fetchJobs, [], everyMs);
  const backups = useBackupStatus();
  // The page does not wait for the registry: when that is unavailable, the nodes may show why.
  if (summary.fault && !isRetryable(summary.fault)) return <Waiting fault={summary.fault} />;
  const totals = summary.data?.totals;
  const failing = jobs.data?.items ?? [];
  const more = totals?.complete && defaultQuery.data ? '' : '+';
  return (
    <main class="page is-board deployment">
      <h1>Deployment</h1>
      <Health
        nodes={nodes}
        summary={{
          ...summary,
          data: defaultQuery.data && summary.data,
          fault: listed.fault ?? defaultQuery.fault,
        }}
        hasFailingJobs={failing.length > 0}
        backups={backups}
      />
      <BackupWarnings status={{ warnings }} />
      {summary.data && summary.data.troubled.length + summary.data.builtIn.length > 0 && (
        <Card title="Needs attention">
          <Attention summary={summary.data} scope={scope} onChanged={reload} />
        </Card>
      )}
      {(failing.length > 0 || jobs.fault) && (
        <Card title="Failing jobs">
          <Loaded
            query={jobs}
            show={({ items, next_cursor }) => <Jobs jobs={items} hasMore={next_cursor !== null} />}
          />
        </Card>
      )}
      <div class="cards is-figures">
        <Card title="Tenants">
          <p class="figure">{totals ? count(totals.tenants) + more : '–'}</p>
          <p class="soft">
            <a class="link" href={tenantLink('')}>
              view tenants
            </a>
          </p>
        </Card>
        <Card title="Storage">
          <p class="figure">{totals ? size(totals.bytes) + more : '–'}</p>
          <p class="soft">as last reported by tenants</p>
        </Card>
        <Card title="Requests">
          <p class="figure">{busiest.data ? count(busiest.data.total) : '–'}</p>
          <p class="soft">
            since yesterday (UTC){busiest.data && !busiest.data.hasDefault && ', without default'}
          </p>
        </Card>
        <Card title="Backups">
          <BackupFigure status={backups.data} />
        </Card>
      </div>
      <BackupWarnings status={backups.data} />
      <div class="cards is-pair">
        <Card title="Largest tenants">
          <Loaded
            query={summary}
            show={({ largest }) => (
              <Ranking
                rows={largest.map(({ name, usage }) => [name, usage?.bytes ?? 0])}
                format={size}
                empty="No tenant has reported its storage yet."
              />
            )}
          />
        </Card>
        <Card title="Busiest tenants, by requests">
          <Loaded
            query={busiest}
            show={({ top }) => (
              <Ranking
                rows={top}
                format={count}
                empty="No requests have been reported since yesterday."
              />
            )}
          />
        </Card>
      </div>
    </main>
  );
}

function Card({ title, children }: { title: string; children: ComponentChildren }): JSX.Element {
  return (
    <section class="card" aria-label={title}>
      <h2>{title}</h2>
      {children}
    </section>
  );
}

function Loaded<T>({
  query,
  show,
}: {
  query: QueryResult<T>;
  show: (data: T) => JSX.Element;
}): JSX.Element {
  const { data, fault } = query;
  if (fault) return <p class="fault">Unavailable: {fault.message}</p>;
  return data ? show(data) : <p class="hint">Loading…</p>;
}

function BackupFigure({ status }: { readonly status: BackupStatus | null }): JSX.Element {
  const registry = status?.registry;
  return (
    <>
      <p class="figure">{status ? (status.scheduled ? 'Scheduled' : 'Off') : '–'}</p>
      <p class="soft">
        <a class="link" href={hrefOf({ tenant: null, page: 'backups', path: '', options: {} })}>
          {registry
            ? `tenant list backed up ${ago(Date.parse(registry.taken_at))} ago`
            : 'view backups'}
        </a>
      </p>
    </>
  );
}

interface AttentionProps {
  readonly summary: Summary;
  readonly scope: Scope | null;
  readonly onChanged: () => void;
}

function Attention({ summary, scope, onChanged }: AttentionProps): JSX.Element {
  const { troubled, builtIn, totals } = summary;
  const rows = [
    ...troubled.map((tenant) => ({
      tenant,
      record: tenant,
      title: tenant.name,
      href: tenantLink(tenant.name),
    })),
    ...builtIn.map((tenant) => ({ tenant, record: null, ...builtInPageOf(tenant) })),
  ];
  return (
    <>
      <ul class="lines">
        {rows.map(({ tenant, record, title, href }) => (
          <li key={href} class="attention">
            <a class="link" href={href}>
              {title}
            </a>
            <Badge state={displayState({ state: 'active', ...tenant })} />
            <div>
              <span class="soft">
                {advice(tenant).join(' ')}
                <MoveCommand risk={tenant.region_risk} />
                <CallsLink tenant={tenant} scope={scope} />
              </span>
              {record && needsSpace(record) && (
                <FreeSpaceOfOperator tenant={record} scope={scope} onChanged={onChanged} />
              )}
            </div>
          </li>
        ))}
      </ul>
      {totals.attention > troubled.length && (
        <a class="link" href={tenantLink('', { show: 'attention' })}>
          Show all {pluralize(totals.attention, 'tenant')}
        </a>
      )}
    </>
  );
}

interface RankingProps {
  readonly rows: readonly (readonly [name: string, amount: number])[];
  readonly format: (amount: number) => string;
  readonly empty: string;
}

function Ranking({ rows, format, empty }: RankingProps): JSX.Element {
  const most = rows[0]?.[1];
  if (!most) return <p class="hint">{empty}</p>;
  return (
    <ol class="ranking">
      {rows
        .filter(([, amount]) => amount > 0)
        .map(([name, amount]) => (
          <li key={name}>
            <a class="link" href={tenantLink(name)}>
              {name}
            </a>
            <i>
              <i style={{ width: `${(100 * amount) / most}%` }} />
            </i>
            <span class="number">{format(amount)}</span>
          </li>
        ))}
    </ol>
  );
}

interface HealthProps {
  readonly nodes: QueryResult<readonly Node[]>;
  readonly summary: QueryResult<Summary>;
  readonly hasFailingJobs: boolean;
  readonly backups: QueryResult<BackupStatus>;
}

/** The most serious problem of the deployment, and its nodes. */
function Health(props: HealthProps): JSX.Element {
  const { data: nodes, fault } = props.nodes;
  const down = unreachableOf(nodes);
  const [state, text] = overallHealth(props) ?? [];
  return (
    <section
      class={`card ${down.length > 0 ? `is-alert ${toneClass('unreachable')}` : ''}`}
      aria-label="Health"
    >
      <h2>Health</h2>
      <p class={state ? `figure health ${toneClass(state)}` : 'figure soft'}>
        {text ?? 'Checking…'}
      </p>
      {down.length > 0 && (
        <p>
          <NodeAdvice />
        </p>
      )}
      {fault && <p class="fault">Could not check the nodes: {fault.message}</p>}
      {nodes && nodes.length > 0 && (
        <ul class="nodes">
          {[...down, ...nodes.filter((node) => !down.includes(node))].map(
            ({ name, url, state }) => (
              <li key={url}>
                <b>{name}</b> <Badge state={state === 'expected' ? 'not started' : state} />{' '}
                <span class="soft mono">{url}</span>
              </li>
            ),
          )}
        </ul>
      )}
    </section>
  );
}

/** Null until enough has been loaded. */
function overallHealth({
  nodes,
  summary,
  hasFailingJobs,
  backups,
}: HealthProps): [State, string] | null {
  const down = unreachableOf(nodes.data);
  if (down.length > 0) return ['unreachable', outageText(down)];
  if (summary.fault || nodes.fault) return ['degraded', 'The status is unavailable'];
  if (backups.data?.started_empty) return ['degraded', 'The backups have not been restored'];
  if (!summary.data) return null;
  const { totals, troubled, builtIn } = summary.data;
  const states = troubled.map(displayState);
  const worst = states.find((state) => toneClass(state) === 'tone-bad') ?? 'degraded';
  const registry = builtIn.find(({ name }) => name === '_system');
  if (registry && (needsSpace(registry) || registry.attention?.includes('unfinished')))
    return [displayState({ state: 'active', ...registry }), 'The registry needs attention'];
  if (totals.attention > 0)
    return [worst, `${pluralize(totals.attention, 'tenant needs', 'tenants need')} attention`];
  if (builtIn.some(({ region_risk }) => region_risk?.command))
    return ['region risk', 'Regions need attention'];
  if (builtIn.length > 0) return ['degraded', 'Tokens need attention'];
  if (hasFailingJobs) return ['retrying', 'A background job is failing'];
  if (backups.data?.failing) return ['backups failing', 'Backups are failing'];
  if (!backups.data && !backups.fault) return null;
  return nodes.data && ['healthy', 'Healthy'];
}

const jobTitles: Readonly<Record<string, string>> = {
  tenant: 'Updating tenant',
  replacement: 'Replacing a member of',
  restore: 'Restoring the deployment',
  rebalance: 'Rebalancing',
  recheck: 'Check after a recovery',
  erasure: 'Erasing',
  drill: 'Purge after a drill',
  backups: 'Scheduled backups',
  alert: 'Alert about',
  expiry: 'Cleaning up',
};

function Jobs({ jobs, hasMore }: { jobs: readonly Job[]; hasMore: boolean }): JSX.Element {
  return (
    <ul class="lines">
      {jobs.map(({ kind, subject, state, failures, failing_since, error }, at) => (
        <li key={at} class="line-item">
          <b>
            {jobTitles[kind] ?? kind} {subject}
          </b>
          <Badge state={state === 'failed' ? 'failed' : 'retrying'} />
          <span class="soft">
            {pluralize(failures, 'failure')} in {ago(Date.parse(failing_since))}: {error}
          </span>
        </li>
      ))}
      {hasMore && (
        <li class="soft">
          Run <code>quorate jobs --failing</code> to list the rest.
        </li>
      )}
    </ul>
  );
}
