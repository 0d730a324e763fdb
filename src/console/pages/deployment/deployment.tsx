/** The whole deployment at a glance. Everything comes from the registry, so no tenant wakes up. */
import type { ComponentChildren, JSX } from 'preact';
import { defaultTenant, hrefOf } from '../../core/route.ts';
import { mayPass } from '../../core/service.ts';
import { type Answer, useAnswer, Waiting } from '../../shared/answer.tsx';
import { ago, count, many, size } from '../../shared/text.ts';
import { type BackupStatus, BackupWarnings, useBackupStatus } from '../backups/status.tsx';
import { advice, shownState, tokensPageOf } from '../tenants/registry.ts';
import './deployment.css';
import {
  askBusiest,
  askJobs,
  askNodes,
  askSummary,
  type Job,
  type Node,
  type Summary,
} from './summary.ts';

const everyMs = 60_000;

const tenantLink = (path: string, options = {}) =>
  hrefOf({ tenant: null, page: 'tenants', path, options });

export function Deployment(): JSX.Element {
  const summary = useAnswer(askSummary, [], everyMs);
  // This reads every tenant's usage, so it is not repeated.
  const busiest = useAnswer(askBusiest, []);
  const nodes = useAnswer(askNodes, [], everyMs);
  const jobs = useAnswer(askJobs, [], everyMs);
  const backups = useBackupStatus();
  // The page does not wait for the registry: when that is unavailable, the nodes may show why.
  if (summary.fault && !mayPass(summary.fault)) return <Waiting fault={summary.fault} />;
  const totals = summary.data?.totals;
  const more = totals?.complete ? '' : '+';
  return (
    <main class="page is-board deployment">
      <h1>Deployment</h1>
      <div class="cards is-figures">
        <Card title="Tenants">
          <p class="figure">{totals ? count(totals.tenants) + more : '–'}</p>
          <p class="soft">
            not counting the tenant named{' '}
            <a
              class="link"
              href={hrefOf({ tenant: defaultTenant, page: 'keys', path: '', options: {} })}
            >
              default
            </a>
          </p>
        </Card>
        <Card title="Storage">
          <p class="figure">{totals ? size(totals.bytes) + more : '–'}</p>
          <p class="soft">as last reported by tenants</p>
        </Card>
        <Card title="Requests">
          <p class="figure">{busiest.data ? count(busiest.data.total) : '–'}</p>
          <p class="soft">today and yesterday (UTC)</p>
        </Card>
        <Card title="Backups">
          <BackupFigure status={backups.data} />
        </Card>
      </div>
      <BackupWarnings status={backups.data} />
      <Card title="Needs attention">
        <Loaded answer={summary} show={(data) => <Attention summary={data} />} />
      </Card>
      <div class="cards is-pair">
        <Card title="Largest tenants">
          <Loaded
            answer={summary}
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
            answer={busiest}
            show={({ top }) => (
              <Ranking
                rows={top}
                format={count}
                empty="No requests have been reported since yesterday."
              />
            )}
          />
        </Card>
        <Card title="Nodes">
          <Loaded answer={nodes} show={(all) => <Nodes nodes={all} />} />
        </Card>
        <Card title="Failing jobs">
          <Loaded
            answer={jobs}
            show={({ items, next_cursor }) => <Jobs jobs={items} hasMore={next_cursor !== null} />}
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
  answer,
  show,
}: {
  answer: Answer<T>;
  show: (data: T) => JSX.Element;
}): JSX.Element {
  const { data, fault } = answer;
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

function Attention({ summary }: { readonly summary: Summary }): JSX.Element {
  const { troubled, builtIn, totals } = summary;
  if (troubled.length + builtIn.length === 0) return <p class="hint">No tenant needs attention.</p>;
  const rows = [
    ...troubled.map((tenant) => ({ tenant, title: tenant.name, href: tenantLink(tenant.name) })),
    ...builtIn.map((tenant) => ({ tenant, ...tokensPageOf(tenant) })),
  ];
  return (
    <>
      <ul class="lines">
        {rows.map(({ tenant, title, href }) => (
          <li key={tenant.name} class="attention">
            <a class="link" href={href}>
              {title}
            </a>
            <span class="badge is-warning">{shownState({ state: 'active', ...tenant })}</span>
            <span class="soft">{advice(tenant).join(' ')}</span>
          </li>
        ))}
      </ul>
      {totals.attention > troubled.length && (
        <a class="link" href={tenantLink('', { show: 'attention' })}>
          Show all {many(totals.attention, 'tenant')}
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

function Nodes({ nodes }: { readonly nodes: readonly Node[] }): JSX.Element {
  if (nodes.length === 0)
    return (
      <p class="hint">
        This deployment has no separate nodes. It runs on Cloudflare or in one process.
      </p>
    );
  return (
    <ul class="lines">
      {nodes.map(({ name, url, state }) => (
        <li key={url} class="line-item">
          <span>
            <b>{name}</b> <span class="soft mono">{url}</span>
          </span>
          <span class={`badge ${state === 'reachable' ? '' : 'is-warning'}`}>
            {state === 'expected' ? 'not started' : state}
          </span>
        </li>
      ))}
    </ul>
  );
}

const jobTitles: Readonly<Record<string, string>> = {
  tenant: 'Updating tenant',
  replacement: 'Replacing a member of',
  restore: 'Restoring the deployment',
  rebalance: 'Rebalancing',
  backups: 'Scheduled backups',
  alert: 'Alert about',
  expiry: 'Cleaning up',
};

function Jobs({ jobs, hasMore }: { jobs: readonly Job[]; hasMore: boolean }): JSX.Element {
  if (jobs.length === 0) return <p class="hint">No background job is failing.</p>;
  return (
    <ul class="lines">
      {jobs.map(({ kind, subject, state, failures, failing_since, error }, at) => (
        <li key={at} class="line-item">
          <b>
            {jobTitles[kind] ?? kind} {subject}
          </b>
          <span class="badge is-warning">{state === 'failed' ? 'gave up' : 'retrying'}</span>
          <span class="soft">
            {many(failures, 'failure')} in {ago(Date.parse(failing_since))}: {error}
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
