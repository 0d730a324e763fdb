/** The Overview page: a tenant's health, storage, backups and traffic, and how to connect to it. */

import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import type { Overview as Data } from '../../../src/common/protocol/responses/overview.ts';
import type { PageProps } from '../../core/page-props.ts';
import { hrefOf } from '../../core/route.ts';
import { type Problem, wordingOf } from '../../live/overview.ts';
import { Freshness } from '../../live/pause.tsx';
import { tenantState } from '../../live/tenant-state.ts';
import { Badge } from '../../shared/badge.tsx';
import { Choice } from '../../shared/choice.tsx';
import { useClock } from '../../shared/clock.ts';
import { onDemand } from '../../shared/on-demand.tsx';
import { Stale, Waiting } from '../../shared/query.tsx';
import { MoveCommand } from '../../shared/region-risk.tsx';
import { toneClass } from '../../shared/states.ts';
import { ago, count, formatTimestamp, pluralize, size } from '../../shared/text.ts';
import { withReadiness } from '../members/group.ts';
import { Connect } from './connect.tsx';
import './overview.css';
import { dayPlots, hourPlots, type Plot } from './series.ts';

const Chart = onDemand(async () => (await import('./chart.tsx')).Chart);
const FreeSpace = onDemand(async () => (await import('../later.ts')).FreeSpaceOfCaller);

export function Overview({ tenant, caller }: PageProps): JSX.Element {
  const state = tenantState.value;
  if (!state || (!state.data && state.problems.length === 0))
    return <Waiting fault={state?.fault ?? null} />;
  const { data, fault, problems } = state;
  const isNew = data !== null && isUnwritten(data);
  const connect = <Connect tenant={tenant} caller={caller} />;
  return (
    <main class="page is-board">
      <div class="board-title">
        <h1>Overview</h1>
        {data && !fault && <Freshness {...state} atMs={Date.parse(data.time)} />}
      </div>
      {data && <Stale fault={fault} />}
      {isNew && (
        <p class="soft">This tenant has no keys yet. Connect a client to write the first one.</p>
      )}
      {isNew && connect}
      <div class="cards">
        <Health tenant={tenant} problems={problems} data={fault ? null : data} />
        <Storage tenant={tenant} storage={data?.storage ?? null} problems={problems} />
        <Backup
          backups={data?.backups ?? null}
          storage={data?.storage ?? null}
          problems={problems}
        />
      </div>
      {data && !isNew && <Charts data={data} />}
      {!isNew && connect}
    </main>
  );
}

/** A tenant has no storage until its first request starts its members. */
const isUnwritten = ({ storage, problems }: Data): boolean =>
  storage ? storage.revision <= 1 : problems.length === 0;

interface HealthProps {
  readonly tenant: string;
  readonly problems: readonly Problem[];
  readonly data: Data | null;
}

function Health({ tenant, problems, data }: HealthProps): JSX.Element {
  const [worst] = problems;
  const state = worst ? wordingOf(worst).state : 'healthy';
  const members = data?.members ?? [];
  const up = withReadiness(members).filter(({ health }) => !/^(unreachable|unborn)$/.test(health));
  return (
    <section class="card">
      <h2>Health</h2>
      <p class={`figure health ${toneClass(state)}`}>
        {state.charAt(0).toUpperCase() + state.slice(1)}
      </p>
      {problems.map(({ reason, detail }) => (
        <p key={reason}>
          {detail}
          {reason === 'region-risk' && <MoveCommand risk={data?.region_risk} />}
        </p>
      ))}
      <p class="soft">
        <a class="link" href={hrefOf({ tenant, page: 'members', path: '', options: {} })}>
          {members.length > 0
            ? `${up.length} of ${pluralize(members.length, 'member')} available`
            : 'Show members'}
        </a>
      </p>
    </section>
  );
}

const historyTexts: Readonly<Record<string, string>> = {
  all: 'History is kept until you compact it.',
  fit: 'The oldest history is compacted when space runs low.',
  retention: 'History follows the deployment’s retention.',
};

function Storage(props: Pick<Data, 'storage'> & Omit<HealthProps, 'data'>): JSX.Element {
  const { tenant, storage, problems } = props;
  if (!storage && problems.length === 0)
    return (
      <section class="card">
        <h2>Storage</h2>
        <p class="figure">Empty</p>
      </section>
    );
  if (!storage) return <Unknown title="Storage" why="No member has reported its size." />;
  const { bytes, live_bytes: live, quota_bytes: quota, history, revision } = storage;
  const share = bytes / quota;
  const shortage = problems.find(({ reason }) => reason === 'full' || reason === 'nearly-full');
  // A large write can fill a tenant that is well below its quota.
  const isOverflow = shortage?.reason === 'full' && share < 1;
  return (
    <section class="card">
      <h2>Storage</h2>
      <p class="figure">
        {size(bytes)} <small>of {size(quota)}</small>
      </p>
      <div class={`gauge ${shortage ? toneClass(wordingOf(shortage).state) : ''}`}>
        <i style={{ width: `${Math.min(100, 100 * share)}%` }}>
          {live !== undefined && <b style={{ width: `${100 - (100 * live) / bytes}%` }} />}
        </i>
      </div>
      <p class="soft">
        {isOverflow
          ? `A write did not fit into the remaining ${size(quota - bytes)}`
          : `${share < 0.01 ? 'Under 1' : Math.floor(100 * share)}% of the quota`}{' '}
        · revision {count(revision)}
      </p>
      {live !== undefined && (
        <p class="soft">
          {size(live)} live data · {size(bytes - live)} history and overhead
        </p>
      )}
      {history && <p class="soft">{historyTexts[history] ?? `History is kept for ${history}.`}</p>}
      {shortage && <FreeSpace tenant={tenant} />}
    </section>
  );
}

function Backup({
  backups,
  storage,
  problems,
}: Pick<Data, 'backups' | 'storage'> & Pick<HealthProps, 'problems'>): JSX.Element {
  useClock(1_000);
  if (!backups) return <Unknown title="Last backup" why="Backup records are unavailable." />;
  const { scheduled, last } = backups;
  const takenMs = Date.parse(last?.taken_at ?? '');
  const isFailing = problems.some(({ reason }) => reason === 'unsaved');
  return (
    <section class="card">
      <h2>Last backup</h2>
      <p class="figure">
        {last ? `${ago(takenMs)} ago` : scheduled && !isFailing ? 'Pending' : 'None'}{' '}
        {isFailing && <Badge state="backups failing" />}
      </p>
      {last && (
        <p class="soft">
          {formatTimestamp(takenMs)} · revision {count(last.revision)}
        </p>
      )}
      {last && last.revision === storage?.revision && (
        <p class="soft">No keys have changed since then.</p>
      )}
      {scheduled && !last && !isFailing && (
        <p class="soft">The next round of backups will save the current data.</p>
      )}
      {!scheduled && (
        <p class="soft">
          No backups are scheduled.{' '}
          <a class="link" href="../docs/#/backups/">
            Set up backups
          </a>
        </p>
      )}
    </section>
  );
}

function Unknown({ title, why }: { readonly title: string; readonly why: string }): JSX.Element {
  return (
    <section class="card">
      <h2>{title}</h2>
      <p class="figure soft">Unknown</p>
      <p class="soft">{why}</p>
    </section>
  );
}

const ranges = [
  ['quarter', '15 minutes'],
  ['hour', '1 hour'],
  ['month', '30 days'],
] as const;
type Range = (typeof ranges)[number][0];

/** The shortest range that shows all the recent traffic. */
function rangeFor({ minutes, days, time }: Data): Range {
  const [first] = minutes;
  if (!first) return days?.length ? 'month' : 'hour';
  return Date.parse(time) - Date.parse(first.time) < 15 * 60_000 ? 'quarter' : 'hour';
}

function Charts({ data }: { readonly data: Data }): JSX.Element {
  const { minutes, days, time, backups } = data;
  const [range, setRange] = useState(() => rangeFor(data));
  const plots = useMemo(
    () =>
      range === 'month'
        ? dayPlots(days ?? [], Date.parse(time))
        : hourPlots(minutes, Date.parse(time), range === 'quarter' ? 15 : 60),
    [data, range],
  );
  const isKnown = plots[0]?.isKnown ?? [];
  const whyNoDays = days
    ? 'No usage has been recorded yet. A quiet tenant reports it during the next night.'
    : backups
      ? 'Daily usage is recorded only for tenants that an operator has created.'
      : 'Usage records are unavailable.';
  return (
    <section aria-labelledby="traffic">
      <div class="board-heading">
        <h2 id="traffic">Traffic</h2>
        <Choice<Range> name="Time range" options={ranges} value={range} onChange={setRange} />
      </div>
      {isKnown.includes(true) ? (
        <Plots key={range} plots={plots} />
      ) : (
        <p class="card chart-none soft">
          {range === 'month' ? whyNoDays : 'No requests have been recorded in this period.'}
        </p>
      )}
      {range !== 'month' && isKnown.includes(true) && isKnown.includes(false) && (
        <p class="freshness">
          <i class="chart-gap" /> Not recorded: the tenant was not running or has restarted.
        </p>
      )}
    </section>
  );
}

function Plots({ plots }: { readonly plots: readonly Plot[] }): JSX.Element {
  return (
    <div class="cards">
      {plots.map((plot) => (
        <div key={plot.title} class="card chart-card">
          <h3>{plot.title}</h3>
          <Chart plot={plot} />
        </div>
      ))}
    </div>
  );
}
