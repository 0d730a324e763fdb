/** The side panel of one tenant: its state, its limits and its actions. */

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { focusContainer } from '../../core/focus-keeper.ts';
import { currentView, defaultTenant, hrefOf, navigate } from '../../core/route.ts';
import { adminBase, call, type RequestError, send } from '../../core/service.ts';
import { Badge } from '../../shared/badge.tsx';
import { useBusy } from '../../shared/busy.ts';
import { confirmAction } from '../../shared/confirm.tsx';
import { useQuery } from '../../shared/query.tsx';
import { MoveCommand } from '../../shared/region-risk.tsx';
import { Secret } from '../../shared/secret.tsx';
import { toneClass } from '../../shared/states.ts';
import { count, formatTimestamp, pluralize, size } from '../../shared/text.ts';
import { notify, notifyWriteError } from '../../shared/toasts.tsx';
import { type CreatedSecret, NewToken } from '../access/new-token.tsx';
import { CallsLink } from '../scheduled/calls-link.tsx';
import { CloneTenant } from './clone-tenant.tsx';
import { FreeSpaceOfOperator } from './free-space.tsx';
import { Limits } from './limits.tsx';
import { ChangeRegions, MoveProgress, type Placement } from './regions.tsx';
import {
  advice,
  displayState,
  fetchMonthlyUsage,
  needsSpace,
  pendingText,
  type Scope,
} from './registry.ts';
import { ChangeReplicas, localReadsText } from './replicas.tsx';
import { requireSameId } from './same-id.ts';

interface TenantSideProps {
  readonly tenant: Tenant;
  readonly scope: Scope | null;
  readonly hasRegions: boolean;
  readonly changed: () => void;
}

export function TenantSide({ tenant, scope, hasRegions, changed }: TenantSideProps): JSX.Element {
  const { name, id, revision, state } = tenant;
  const [dialog, setDialog] = useState<'token' | 'clone' | 'regions' | 'replicas' | null>(null);
  const [created, setCreated] = useState<CreatedSecret | null>(null);
  const [, run] = useBusy();
  const mayWrite = scope === 'operator' || scope === 'tenants:write';
  const isDefault = name === defaultTenant;
  const mayReplace = isDefault ? scope === 'operator' : mayWrite;
  const url = `${adminBase}/tenants/${name}`;
  const attempt = async (done: string, method: string, path = '', body?: object) => {
    try {
      // An undelete names the ID in its body.
      if (state !== 'deleted') await requireSameId(tenant);
      const { isPending } = await send(`${url}${path}`, { method, ...(body && { body }) });
      notify({ text: isPending ? pendingText(name) : done });
    } catch (error) {
      notifyWriteError(error, `change ${name}`);
    }
    changed();
  };
  const confirm = (action: string, detail: string) => {
    // Only an operator may query whether a tenant is in production.
    const requiresName = scope === 'operator' ? 'in-production' : 'always';
    return confirmAction({ action, detail, tenant: name, requiresName });
  };
  const suspend = async () => {
    if (
      await confirm(
        'Suspend tenant',
        `${name} will reject requests for keys, leases and locks until you resume it. Its data is kept.`,
      )
    )
      await attempt(`Suspended ${name}.`, 'PATCH', '', { state: 'suspended' });
  };
  const remove = async () => {
    if (
      await confirm(
        'Delete tenant',
        isDefault
          ? `${name} will be replaced by an empty tenant. You can undelete its data until the data is purged.`
          : `${name} will stop serving requests. You can undelete it until its data is purged.`,
      )
    )
      await attempt(`Deleted ${name}. You can undelete it from the Deleted list.`, 'DELETE');
  };
  const undelete = async () => {
    const origin = currentView();
    const done = `Undeleted ${name}.`;
    try {
      const { isPending } = await send(`${url}/undelete`, { method: 'POST', body: { id } });
      notify({ text: isPending ? pendingText(name) : done });
    } catch (error) {
      const action = 'Undelete and replace';
      const detail = `Another tenant is now named ${name}. It will be deleted, and its API tokens will stop working. You can undelete it until its data is purged. The undeleted tenant loses its history.`;
      if ((error as RequestError).code !== 'tenant-exists' || origin.aborted)
        notifyWriteError(error, `undelete ${name}`);
      else if (await confirmAction({ action, detail, tenant: name, requiresName: 'always' }))
        await attempt(done, 'POST', '/undelete', { id, replace: true });
    }
    changed();
  };
  const dialogProps = { tenant, confirm, onChanged: changed, onClose: () => setDialog(null) };
  return (
    <aside class="tenants-side" aria-label={name} ref={takeFocus}>
      <header>
        <h1>{name}</h1>
        <Badge state={displayState(tenant)} />
        <span class="gap" />
        <button type="button" class="plain" onClick={() => navigate({ path: '' })}>
          Close
        </button>
      </header>
      <TenantFacts tenant={tenant} hasRegions={hasRegions} />
      {tenant.move && <PolledMoveProgress tenant={tenant} onDone={changed} />}
      {advice(tenant).length > 0 && (
        <div class={`tenants-advice ${toneClass(displayState(tenant))}`}>
          {advice(tenant).join(' ')}
          <MoveCommand risk={tenant.region_risk} />
          <CallsLink tenant={tenant} scope={scope} />
          {needsSpace(tenant) && (
            <FreeSpaceOfOperator tenant={tenant} scope={scope} onChanged={changed} />
          )}
        </div>
      )}
      {state === 'deleted' && (
        <p>Its data is kept until {formatTimestamp(Date.parse(tenant.purge_at ?? ''))}.</p>
      )}
      {state === 'deleted' && mayReplace && (
        <div class="after">
          <button type="button" class="is-main" onClick={() => run(undelete)}>
            Undelete tenant
          </button>
        </div>
      )}
      {state !== 'deleted' && scope === 'operator' && (
        <div class="after">
          <a
            class="framed"
            href={hrefOf({ tenant: name, page: 'overview', path: '', options: {} })}
          >
            Overview
          </a>
          <a class="framed" href={hrefOf({ tenant: name, page: 'keys', path: '', options: {} })}>
            Browse keys
          </a>
          <button type="button" onClick={() => setDialog('token')}>
            Grant access…
          </button>
        </div>
      )}
      {created && <Secret {...created} onDone={() => setCreated(null)} />}
      {tenant.implicit && mayWrite && (
        <div class="after">
          <p>This tenant was created by its first request. Adopt it to change or delete it.</p>
          <button
            type="button"
            onClick={() => void attempt(`Adopted ${name}.`, 'PUT', '', { adopt: true })}
          >
            Adopt tenant
          </button>
        </div>
      )}
      {state !== 'deleted' && !tenant.implicit && mayWrite && (
        <>
          <div class="after">
            {state !== 'creating' && mayReplace && (
              <button type="button" onClick={() => setDialog('clone')}>
                Clone tenant…
              </button>
            )}
            {state !== 'creating' && (
              <>
                {hasRegions && (
                  <button type="button" onClick={() => setDialog('regions')}>
                    Change regions…
                  </button>
                )}
                <button type="button" onClick={() => setDialog('replicas')}>
                  {hasRegions ? 'Change replicas…' : 'Local reads…'}
                </button>
              </>
            )}
            {state === 'suspended' ? (
              <button
                type="button"
                onClick={() => void attempt(`Resumed ${name}.`, 'PATCH', '', { state: 'active' })}
              >
                Resume
              </button>
            ) : (
              <button type="button" onClick={() => void suspend()}>
                Suspend
              </button>
            )}
            {mayReplace && (
              <button type="button" class="is-bad" onClick={() => void remove()}>
                Delete
              </button>
            )}
          </div>
          <Limits
            isResizable={hasRegions || !isDefault}
            tenant={tenant}
            changed={changed}
            confirm={confirm}
          />
        </>
      )}
      {dialog === 'clone' && <CloneTenant {...dialogProps} />}
      {/* These forms save with If-Match, so they start over with the values of each revision. */}
      {dialog === 'regions' && <ChangeRegions key={revision} {...dialogProps} />}
      {dialog === 'replicas' && (
        <ChangeReplicas key={revision} {...dialogProps} hasRegions={hasRegions} />
      )}
      {dialog === 'token' && (
        <NewToken
          tenant={name}
          isLink
          check={() => requireSameId(tenant)}
          onClose={dialogProps.onClose}
          onCreated={(created) => {
            setCreated(created);
            setDialog((open) => (open === 'token' ? null : open));
          }}
        />
      )}
    </aside>
  );
}

/** The panel follows the whole list in the tab order, so it takes the focus, unless the user is typing. */
function takeFocus(panel: HTMLElement | null): void {
  if (!document.activeElement?.matches('input[type=search]')) focusContainer(panel);
}

function TenantFacts({
  tenant,
  hasRegions,
}: Pick<TenantSideProps, 'tenant' | 'hasRegions'>): JSX.Element {
  const { id, usage } = tenant;
  const { data: used } = useQuery((signal) => fetchMonthlyUsage(id, signal), [id]);
  const createdMs = Date.parse(tenant.created_at);
  return (
    <p class="soft">
      ID: <span class="mono">{id}</span>
      <br />
      {createdMs > 0 && (
        <>
          Created: {formatTimestamp(createdMs)}
          <br />
        </>
      )}
      {hasRegions && (
        <>
          Regions: {tenant.regions.join(', ') || 'no preference'}
          <br />
          {tenant.member_regions && (
            <>
              Data stored in: {tenant.member_regions.join(', ')}
              <br />
            </>
          )}
          Replicas: {tenant.replicas?.join(', ') || 'none'}
          <br />
        </>
      )}
      Local reads: {localReadsText(tenant)}
      {usage && (
        <>
          <br />
          Storage: {size(usage.bytes)} at revision {count(usage.revision)}
        </>
      )}
      {used && (
        <>
          <br />
          This month, as reported so far: {pluralize(used.requests, 'request')},{' '}
          {pluralize(used.rows_written, 'row')} written
        </>
      )}
    </p>
  );
}

const moveEveryMs = 2_000;

/** Polls the progress of a move between regions, because the list of tenants is refreshed too rarely. */
function PolledMoveProgress(props: {
  readonly tenant: Placement;
  readonly onDone: () => void;
}): JSX.Element | null {
  const url = `${adminBase}/tenants/${props.tenant.name}`;
  const { data } = useQuery((signal) => call<Placement>(url, { signal }), [url], moveEveryMs);
  const { move } = data ?? props.tenant;
  useEffect(() => {
    if (!move) props.onDone();
  }, [!move]);
  return move ? <MoveProgress move={move} /> : null;
}
