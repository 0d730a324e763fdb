/** The Members page: the leader of the tenant's Raft group, and each member's lag and load. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import type { PageProps } from '../../core/page-props.ts';
import { adminBase, baseOf, call, hostTenant, isDevServer } from '../../core/service.ts';
import { Freshness } from '../../live/pause.tsx';
import { Badge } from '../../shared/badge.tsx';
import { confirmAction } from '../../shared/confirm.tsx';
import { Curl } from '../../shared/example.tsx';
import { Stale, Waiting } from '../../shared/query.tsx';
import { MoveCommand } from '../../shared/region-risk.tsx';
import { regionName } from '../../shared/regions.ts';
import { isSameTenant } from '../../shared/same-tenant.ts';
import { Table } from '../../shared/table.tsx';
import { clockTime, count, pluralize, size } from '../../shared/text.ts';
import { notify, notifyError, notifyWriteError } from '../../shared/toasts.tsx';
import { useRegions } from '../deployment/nodes.tsx';
import { mayDownload } from '../keys/state/moves.ts';
import { ChangeRegions, MoveProgress } from '../tenants/regions.tsx';
import { ChangeReplicas } from '../tenants/replicas.tsx';
import { MemberDiagram } from './diagram.tsx';
import { TryFailure } from './failure.tsx';
import {
  localShareOf,
  type Member,
  milliseconds,
  roleOf,
  roundTripTo,
  type Status,
  stateLabelOf,
  type Votes,
  votesOf,
} from './group.ts';
import './members.css';
import { ReadLatency } from './read-latency.tsx';
import { Sparkline } from './sparkline.tsx';
import { type MemberEvent, type Sample, useStatus } from './status.ts';

const columnHeadings = (hasLocalReads: boolean) => [
  'Member',
  'Status',
  'Location',
  'Round trip',
  'Commit',
  'Lag',
  'Reads',
  ...(hasLocalReads ? ['Local reads'] : []),
  'Writes',
  'Watches',
  'Disk',
  '',
];

export function Members({ tenant, caller }: PageProps): JSX.Element {
  const isListed = caller?.who === 'operator' && hostTenant === null;
  const recordUrl = isListed ? `${adminBase}/tenants/${tenant}` : null;
  const { samples, changes, placement, pause, fault, refetch } = useStatus(tenant, recordUrl);
  const [dialog, setDialog] = useState<'regions' | 'replicas' | null>(null);
  const hasRegions = useRegions(isListed);
  const status = samples.at(-1);
  if (!status) return <Waiting fault={fault} />;
  const { leader, members } = status;
  const isNew = members.every(({ health }) => health === 'ready');
  const leaderless = isNew ? 'Ready for the first request' : 'No leader';
  const leading = leader === null ? leaderless : `Member ${leader} is the leader`;
  const votes = votesOf(status);
  // An idle leader does not notice that it has lost its quorum.
  const isQuorumLost = votes.spare < 0;
  const isServed = leader !== null && !isQuorumLost;
  const hasLocalReads = members.some(({ localReads }) => localReads);
  const Editor = dialog === 'regions' ? ChangeRegions : ChangeReplicas;
  const [range] = caller?.read ?? [];
  const transferLeadership = async (to: number) => {
    if (!(await isSameTenant(tenant))) return;
    try {
      await call(`${baseOf(tenant)}/v1/leader`, { method: 'POST', body: { to } });
      const undo = leader === null ? undefined : () => void transferLeadership(leader);
      notify({ text: `Member ${to} is now the leader.`, tenant, page: 'members', undo });
    } catch (error) {
      notifyWriteError(error, `transfer leadership to member ${to} of ${tenant}`);
    }
    refetch();
  };
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: it scrolls, and may contain no button
    <main class="page is-board" tabIndex={0}>
      <div class="board-title">
        <h1>{isQuorumLost ? 'Quorum lost' : leading}</h1>
        {!fault && <Freshness isPaused={pause.isPaused} resume={refetch} atMs={status.atMs} />}
      </div>
      <p class="soft">{quorumText(votes)}</p>
      {status.region_risk && (
        <p class="soft">
          {status.region_risk.detail}
          <MoveCommand risk={status.region_risk} />
        </p>
      )}
      <Stale fault={fault} />
      {isDevServer && (!caller || caller.scope === 'operator') && (
        <TryFailure tenant={tenant} status={status} onChange={refetch} />
      )}
      <div class="members-stage">
        <div class="card">
          <MemberDiagram status={status} move={placement?.move} />
        </div>
        <div class="members-side">
          {placement?.move && <MoveProgress move={placement.move} />}
          {placement && hasRegions && (
            <section class="card">
              <h2>Regions</h2>
              <p>{[...new Set(placement.regions)].map(regionName).join(', ') || 'No preference'}</p>
              <div class="after is-last">
                <button type="button" onClick={() => setDialog('regions')}>
                  Change regions…
                </button>
              </div>
            </section>
          )}
          <Reads
            members={members}
            hasLocalReads={hasLocalReads}
            hasRegions={hasRegions}
            onChange={placement && (() => setDialog('replicas'))}
          />
          <Changes changes={changes} />
        </div>
      </div>
      <Table name="members" headings={columnHeadings(hasLocalReads)}>
        {members.map((member) => (
          <MemberRow
            key={member.place}
            member={member}
            trip={roundTripTo(status, member)}
            samples={samples}
            hasLocalReads={hasLocalReads}
            onLead={caller?.scope === 'operator' && isServed ? transferLeadership : null}
          />
        ))}
      </Table>
      {dialog && placement && (
        <Editor
          tenant={placement}
          hasRegions={hasRegions}
          confirm={(action, detail) =>
            confirmAction({ action, detail, requiresName: 'in-production' })
          }
          onChanged={refetch}
          onClose={() => setDialog(null)}
        />
      )}
      {isQuorumLost && <RecoveryCommand tenant={tenant} members={members} />}
      {range && isServed && <ReadLatency tenant={tenant} range={range} />}
      {isServed && /^(admin|operator)$/.test(caller?.scope ?? '') && (
        <section class="members-more">
          <h1>Backup</h1>
          <p class="lead">
            A snapshot is a file with the tenant’s keys, history, leases and users.
          </p>
          <button type="button" class="framed" onClick={() => void download(tenant)}>
            Download a snapshot
          </button>
        </section>
      )}
    </main>
  );
}

interface ReadsProps {
  readonly members: readonly Member[];
  readonly hasLocalReads: boolean;
  readonly hasRegions: boolean;
  /** Null if the user may not change the settings. */
  readonly onChange: (() => void) | null;
}

function Reads({ members, hasLocalReads, hasRegions, onChange }: ReadsProps): JSX.Element | null {
  const replicas = members.filter(({ isReplica }) => isReplica);
  if (replicas.length === 0 && !hasLocalReads && !onChange) return null;
  const names = replicas.map(({ region, place }) => (region ? regionName(region) : `#${place}`));
  const share = localShareOf(members);
  return (
    <section class="card">
      <h2>{hasRegions ? 'Replicas' : 'Reads'}</h2>
      {hasRegions && <p>{names.join(', ') || 'None'}</p>}
      {!hasRegions && !hasLocalReads && <p>Local reads are off.</p>}
      {hasLocalReads && (
        <p class="soft">
          Local reads are on (experimental).
          {share && ` ${share} of linearizable reads were local since the members last started.`}
        </p>
      )}
      {onChange && (
        <div class="after is-last">
          <button type="button" onClick={onChange}>
            {hasRegions ? 'Change replicas…' : 'Local reads…'}
          </button>
        </div>
      )}
    </section>
  );
}

function Changes({ changes }: { readonly changes: readonly MemberEvent[] }): JSX.Element {
  return (
    <section class="card members-changes">
      <h2>Recent changes</h2>
      {changes.length === 0 && (
        <p class="soft">Elections, failures and moves appear here while this page is open.</p>
      )}
      <ol aria-live="polite">
        {changes.map(({ atMs, text }) => (
          <li key={`${atMs} ${text}`}>
            <span class="soft number">{clockTime(atMs)}</span> {text}
          </li>
        ))}
      </ol>
    </section>
  );
}

/** Downloads through a single-use link, so the file never passes through this page. */
async function download(tenant: string): Promise<void> {
  const base = baseOf(tenant);
  try {
    if (!(await mayDownload(tenant))) return;
    const options = { method: 'POST', body: { scope: 'snapshot' } };
    const { ticket } = await call<V1['ticket']>(`${base}/v1/tickets`, options);
    const href = `${base}/v1/snapshot?ticket=${encodeURIComponent(ticket)}`;
    Object.assign(document.createElement('a'), { href, download: '' }).click();
  } catch (error) {
    notifyError(error, 'Could not download the snapshot');
  }
}

function quorumText({ voters, reachable, spare }: Votes): string {
  const summary = `${reachable} of ${pluralize(voters, 'voting member')} ${reachable === 1 ? 'is' : 'are'} reachable.`;
  if (voters === 1 && spare === 0)
    return 'This tenant has only one voting member, so there is no failover.';
  if (spare > 0) return `${summary} The tenant can tolerate ${pluralize(spare, 'member failure')}.`;
  if (spare === 0) return `${summary} If another one fails, reads and writes stop.`;
  return `${summary} Reads and writes resume when ${pluralize(-spare, 'more member is', 'more members are')} reachable.`;
}

interface MemberRowProps {
  readonly member: Member;
  readonly trip: string | null;
  readonly samples: readonly Sample[];
  readonly hasLocalReads: boolean;
  /** Null if the user may not transfer leadership. */
  readonly onLead: ((place: number) => void) | null;
}

function MemberRow({ member, trip, samples, hasLocalReads, onLead }: MemberRowProps): JSX.Element {
  const { place, role = 'unborn', commitMs, region, lagEntries, databaseBytes, watches } = member;
  const isLeader = role === 'leader';
  const ratesOf = (name: 'reads' | 'proposals') =>
    samples.slice(1).map((sample, index) => {
      const before = samples[index] as Sample;
      const seconds = (sample.atMs - before.atMs) / 1_000;
      return Math.max(0, countOf(sample, place, name) - countOf(before, place, name)) / seconds;
    });
  return (
    <tr>
      <td>
        <i class={`members-dot ${isLeader ? 'is-leader' : ''}`} />
        <b>{place}</b> {roleOf(member)}
      </td>
      <td>
        <Badge state={stateLabelOf(member)} />
      </td>
      <td class={region ? '' : 'soft is-wide'} title={regionName(region ?? '')}>
        {region ?? 'any'}
      </td>
      <td class="number">
        {trip && (
          <>
            <span class="soft is-narrow">round trip </span>
            {trip}
          </>
        )}
      </td>
      <td class="number is-wide">{commitMs !== undefined && milliseconds(commitMs)}</td>
      <td class="number">
        {lagEntries ? (
          <>
            {pluralize(lagEntries, 'entry', 'entries')} <span class="soft is-narrow">behind</span>
          </>
        ) : (
          <span class="soft is-wide">{lagEntries === 0 && !isLeader && '0 entries'}</span>
        )}
      </td>
      <td>{member.counters && <Sparkline label="reads" values={ratesOf('reads')} />}</td>
      {hasLocalReads && <td class="number is-wide">{localShareOf([member])}</td>}
      <td>{member.counters && <Sparkline label="writes" values={ratesOf('proposals')} />}</td>
      <td class="number is-wide">{watches && count(watches.watches)}</td>
      <td class="number is-wide">{databaseBytes !== undefined && size(databaseBytes)}</td>
      <td>
        {onLead && role === 'follower' && (
          <button type="button" onClick={() => onLead(place)}>
            Transfer leadership
          </button>
        )}
      </td>
    </tr>
  );
}

const countOf = ({ members }: Status, place: number, name: 'reads' | 'proposals'): number =>
  members.find((member) => member.place === place)?.counters?.[name] ?? 0;

interface RecoveryCommandProps {
  readonly tenant: string;
  readonly members: readonly Member[];
}

/**
 * Shows the recovery command for a permanent loss of quorum. It can lose writes, so it is not
 * offered as a button.
 */
function RecoveryCommand({ tenant, members }: RecoveryCommandProps): JSX.Element | null {
  const [survivor] = members
    .filter(({ groupId }) => groupId)
    .sort((a, b) => (b.term ?? 0) - (a.term ?? 0) || (b.lastIndex ?? 0) - (a.lastIndex ?? 0));
  if (!survivor) return null;
  const { place, groupId } = survivor;
  return (
    <section class="members-more">
      <h1>Recover from a permanent loss of quorum</h1>
      <p class="lead">
        This command makes member {place} the only member. Any writes that it has not received are
        lost, so use it only as a last resort.
      </p>
      <Curl
        url={`${baseOf(tenant)}/v1/recover`}
        body={{ place, group: groupId }}
        name="QUORATE_API_TOKEN"
      />
    </section>
  );
}
