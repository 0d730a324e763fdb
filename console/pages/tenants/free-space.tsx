/** The two fixes for a tenant that is running out of space. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { Overview } from '../../../src/common/protocol/responses/overview.ts';
import type { Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { caller } from '../../core/caller.ts';
import { failureText } from '../../core/outcome.ts';
import { currentView } from '../../core/route.ts';
import {
  adminBase,
  baseOf,
  call,
  hostTenant,
  type RequestError,
  recheckTenant,
  send,
} from '../../core/service.ts';
import { tenantState } from '../../live/tenant-state.ts';
import { useBusy } from '../../shared/busy.ts';
import { confirmAction } from '../../shared/confirm.tsx';
import { Dialog } from '../../shared/dialog.tsx';
import { focusOnMount } from '../../shared/focus.ts';
import { Field, Form, type Submit } from '../../shared/form.tsx';
import { useQuery } from '../../shared/query.tsx';
import { count, size } from '../../shared/text.ts';
import { notify, notifyError } from '../../shared/toasts.tsx';
import { mebibyte, quotaMaxMiB } from './limits.tsx';
import { pendingText, type Scope } from './registry.ts';
import { requireSameId } from './same-id.ts';

interface FreeSpaceProps {
  readonly tenant: string;
  /** The tenant's ID, if the page knows it. */
  readonly id?: string;
  /** The tenant's quota or, if that is unknown, its size. The new quota must be larger. */
  readonly limitBytes: number;
  readonly mayRaise: boolean;
  readonly mayCompact: boolean;
  readonly onChanged: () => void;
}

function FreeSpace(props: FreeSpaceProps): JSX.Element {
  const { tenant, id, limitBytes, mayRaise, mayCompact, onChanged } = props;
  const [isRaising, setRaising] = useState(false);
  const [isCompacting, run] = useBusy();
  const limitMiB = Math.floor(limitBytes / mebibyte);
  const raise: Submit = async ({ quota }, closed) => {
    const bytes = Number(quota) * mebibyte;
    if (id !== undefined) await requireSameId({ name: tenant, id });
    const { isPending } = await setQuota(tenant, bytes);
    const done = `The quota of ${tenant} is now ${size(bytes)}.`;
    notify({ text: isPending ? pendingText(tenant) : done });
    if (!closed.aborted) setRaising(false);
    onChanged();
  };
  const compact = async () => {
    await compactHistory(tenant, id).catch((error) =>
      notifyError(error, `Could not compact ${tenant}`),
    );
    onChanged();
  };
  return (
    <>
      <div class="after is-last">
        {mayRaise && limitMiB < quotaMaxMiB && (
          <button type="button" onClick={() => setRaising(true)}>
            Raise quota…
          </button>
        )}
        {mayCompact && (
          <button type="button" aria-disabled={isCompacting} onClick={() => run(compact)}>
            Compact history…
          </button>
        )}
        {!mayRaise && (
          <span>
            Only an operator can raise the quota.
            {caller.value?.who === '' &&
              ' To sign in as one, the server needs a QUORATE_API_TOKEN.'}
          </span>
        )}
      </div>
      {isRaising && (
        <Dialog title={`Raise the quota of ${tenant}`} onClose={() => setRaising(false)}>
          <RegistrationNote tenant={tenant} />
          <Form submitLabel="Raise quota" onSubmit={raise} onCancel={() => setRaising(false)}>
            <Field name="New quota (MiB)" hint={`At most ${count(quotaMaxMiB)} MiB`}>
              <input
                name="quota"
                type="number"
                required
                min={limitMiB + 1}
                max={quotaMaxMiB}
                defaultValue={String(Math.min(quotaMaxMiB, 2 * Math.max(1, limitMiB)))}
                ref={focusOnMount}
              />
            </Field>
          </Form>
        </Dialog>
      )}
    </>
  );
}

/** An implicit tenant has no registry record to patch, so it is adopted with the new quota. */
async function setQuota(tenant: string, bytes: number): Promise<{ isPending: boolean }> {
  const url = `${adminBase}/tenants/${tenant}`;
  try {
    return await send(url, { method: 'PATCH', body: { quota_bytes: bytes } });
  } catch (error) {
    if ((error as RequestError).code !== 'tenant-not-found') throw error;
    return send(url, { method: 'PUT', body: { adopt: true, quota_bytes: bytes } });
  }
}

function RegistrationNote({ tenant }: { readonly tenant: string }): JSX.Element | null {
  const url = `${adminBase}/tenants/${tenant}`;
  const { data, fault } = useQuery((signal) => call<Tenant>(url, { signal }), [url]);
  // Until its first change, `default` has a placeholder record without a creation time.
  const isPlaceholder = data?.revision === 1 && Date.parse(data.created_at) === 0;
  if (!isPlaceholder && fault?.code !== 'tenant-not-found') return null;
  return (
    <p class="lead">
      Raising the quota also registers this tenant, because it was created implicitly. Its data is
      kept.
    </p>
  );
}

/** For the pages of one tenant, with the signed-in user's permissions there. */
export function FreeSpaceOfCaller({ tenant }: { readonly tenant: string }): JSX.Element | null {
  const storage = tenantState.value?.data?.storage;
  if (!storage || !caller.value) return null;
  const { who, scope } = caller.value;
  return (
    <FreeSpace
      tenant={tenant}
      limitBytes={storage.quota_bytes}
      mayRaise={who === 'operator' && hostTenant === null}
      mayCompact={scope === 'admin' || scope === 'operator'}
      onChanged={recheckTenant}
    />
  );
}

/** For the pages of the deployment. */
export function FreeSpaceOfOperator(props: {
  readonly tenant: Tenant;
  readonly scope: Scope | null;
  readonly onChanged: () => void;
}): JSX.Element | null {
  const { tenant, scope, onChanged } = props;
  if (scope !== 'operator' && scope !== 'tenants:write') return null;
  return (
    <FreeSpace
      tenant={tenant.name}
      id={tenant.id}
      limitBytes={tenant.quota_bytes ?? tenant.usage?.bytes ?? 0}
      mayRaise
      mayCompact={scope === 'operator'}
      onChanged={onChanged}
    />
  );
}

const post = <T,>(tenant: string, path: string, body: object) =>
  call<T>(baseOf(tenant) + path, { method: 'POST', body });

async function storageOf(tenant: string): Promise<NonNullable<Overview['storage']>> {
  const { storage } = await call<Overview>(`${baseOf(tenant)}/v1/overview`);
  if (!storage) throw new Error('no member is available');
  return storage;
}

/** Throws only if the history is certain to be untouched. */
async function compactHistory(tenant: string, id: string | undefined): Promise<void> {
  const origin = currentView();
  const { revision } = await storageOf(tenant);
  const detail = `This deletes the history of ${tenant} before revision ${count(revision)}. Current values are kept, but you can no longer read, watch from or revert to an earlier revision.`;
  const action = 'Compact and delete history';
  if (!(await confirmAction({ action, detail, tenant, requiresName: 'in-production' }, origin)))
    return;
  if (id !== undefined) await requireSameId({ name: tenant, id });
  try {
    await post(tenant, '/v1/compact', { revision, physical: true });
  } catch (error) {
    // The history is already gone, but the alarm may still be raised.
    if ((error as RequestError).code !== 'compacted')
      return notify({ text: failureText(error, `Compacting ${tenant}`), isError: true });
  }
  await allowWrites(tenant).catch((error) =>
    notifyError(
      error,
      `Compacted the history, but ${tenant} may still reject writes. Compact again`,
    ),
  );
}

/** As in etcd, the alarm blocks writes until it is cleared. */
async function allowWrites(tenant: string): Promise<void> {
  const { bytes, quota_bytes: quota } = await storageOf(tenant);
  const usage = `${tenant} uses ${size(bytes)} of ${size(quota)}`;
  if (bytes >= quota) {
    const text = `Compacted the history, but ${usage}. Delete keys or raise the quota.`;
    return notify({ text, isError: true });
  }
  const { alarms = [] } = await post<{ alarms?: { alarm: string }[] }>(
    tenant,
    '/v3/maintenance/alarm',
    {},
  );
  for (const raised of alarms.filter(({ alarm }) => alarm === 'NOSPACE'))
    await post(tenant, '/v3/maintenance/alarm', { ...raised, action: 'DEACTIVATE' });
  notify({ text: `Compacted the history. ${usage}.` });
}
