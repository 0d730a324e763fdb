/** Restores every tenant after the deployment has lost its data, and shows the progress. */

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Admin, Candidate } from '../../../src/common/protocol/responses/admin.ts';
import { asRefusal } from '../../core/outcome.ts';
import { adminBase, call, type RequestError } from '../../core/service.ts';
import { ConfirmButton, confirmAction } from '../../shared/confirm.tsx';
import { Dialog } from '../../shared/dialog.tsx';
import { Field, Form, type Submit } from '../../shared/form.tsx';
import { useQuery } from '../../shared/query.tsx';
import { count, formatTimestamp, pluralize } from '../../shared/text.ts';
import { notifyWriteError } from '../../shared/toasts.tsx';
import {
  type BackupStatus,
  BackupWarnings,
  fetchBackupStatus,
  restoreChanges,
  sentence,
} from './status.tsx';

type Restore = Admin['restoreAll'];

const url = `${adminBase}/restore`;
const progressMs = 2_000;
const finishedShownMs = 86_400_000;

interface RestoreProps {
  readonly status: BackupStatus;
  /** Only API_TOKEN may restore the deployment. */
  readonly mayRestore: boolean;
}

export function DeploymentRestore({ status, mayRestore }: RestoreProps): JSX.Element | null {
  const [isOpen, setOpen] = useState(false);
  const { data, fault, refetch } = useQuery(
    (signal) => call<Restore>(url, { signal }),
    [restoreChanges.value],
  );
  useEffect(() => {
    if (data?.state !== 'running') return;
    const timer = setTimeout(refetch, progressMs);
    return () => clearTimeout(timer);
  }, [data, fault]);
  // The end of a restore changes the warnings and the list of backups.
  useEffect(() => {
    if (data?.state === 'done') restoreChanges.value++;
  }, [data?.state]);
  // The dialog stays in one place, so that it keeps its error when the status changes behind it.
  return (
    <>
      {status.started_empty ? (
        <section class="card backups-restore" aria-label="Restore the deployment">
          <h2>Restore the deployment</h2>
          <p>
            If this deployment has lost its data, restore all tenants with their settings from the
            backups.
            {!mayRestore && ' This requires signing in with QUORATE_API_TOKEN.'}
          </p>
          {mayRestore && (
            <div class="after">
              <button type="button" class="is-main" onClick={() => setOpen(true)}>
                Restore all tenants…
              </button>
              <ConfirmButton
                label="Continue without restoring"
                action="Continue without restoring"
                detail="This dismisses the notice. The existing backups are kept, and you can still restore them on this page."
                onConfirm={dismissNotice}
              />
            </div>
          )}
        </section>
      ) : (
        <>
          {data && <Progress restore={data} />}
          {/* A recovery can be needed again, or after its notice was dismissed. */}
          {mayRestore && status.schedule && data?.state !== 'running' && (
            <div class="after">
              <button type="button" onClick={() => setOpen(true)}>
                Restore all tenants…
              </button>
            </div>
          )}
        </>
      )}
      {isOpen && <Preview onClose={() => setOpen(false)} />}
    </>
  );
}

async function dismissNotice(): Promise<void> {
  try {
    // After someone else's restore, the same request would give up the tenants that it could not restore.
    if (!(await fetchBackupStatus().catch(asRefusal)).started_empty)
      throw new Error('someone has started a restore or dismissed the notice in the meantime.');
    await call(url, { method: 'DELETE' });
  } catch (error) {
    notifyWriteError(error, 'dismiss the notice');
  }
  restoreChanges.value++;
}

/** Shows the result of a dry run, and starts the restore. */
function Preview({ onClose }: { readonly onClose: () => void }): JSX.Element {
  const [deployment, setDeployment] = useState<string>();
  const [replace, setReplace] = useState(false);
  const { data: plan, fault } = useQuery(
    async (signal) => {
      const body = { deployment, replace, dry_run: true };
      return { ...(await call<Restore>(url, { method: 'POST', body, signal })), replace };
    },
    [deployment, replace],
  );
  const start: Submit = async (_, closed) => {
    if (plan?.replace !== replace) throw new Error(fault?.message ?? 'Wait for the new preview.');
    const action = 'Replace the tenants';
    const detail =
      'Each tenant that has been written to in this deployment gets the data and the API tokens of its backup. Its current data stays in the Deleted list until it is purged.';
    if (replace && !(await confirmAction({ action, detail, requiresWord: 'replace' }))) return;
    const body = { deployment: plan.deployment, replace };
    await call(url, { method: 'POST', body }).finally(() => restoreChanges.value++);
    if (!closed.aborted) onClose();
  };
  return (
    <Dialog title="Restore all tenants" onClose={onClose}>
      {plan ? (
        <Form submitLabel="Start the restore" onSubmit={start} onCancel={onClose}>
          <p class="lead">
            Found {pluralize(plan.counts.total, 'tenant')}
            {plan.backup_at && ` in the backup from ${formatTimestamp(Date.parse(plan.backup_at))}`}
            . Each tenant is restored from its newest backup.
            {!plan.replace && ' Tenants that already have data are skipped.'}
          </p>
          <label class="check">
            <input type="checkbox" checked={replace} onChange={() => setReplace(!replace)} />
            Replace tenants that have been written to (<code>--replace</code>)
          </label>
          <BackupWarnings status={plan} />
          <Details restore={plan} />
          {plan.items.length < plan.counts.total && (
            <p class="hint">
              This preview checked only the first {count(plan.items.length)} tenants.
            </p>
          )}
        </Form>
      ) : fault?.code === 'several-deployments' ? (
        <Candidates fault={fault} onChosen={setDeployment} onCancel={onClose} />
      ) : (
        <p class={fault ? 'fault' : 'hint'}>
          {fault ? sentence(fault.message) : 'Reading the backups…'}
        </p>
      )}
    </Dialog>
  );
}

interface CandidatesProps {
  readonly fault: RequestError;
  readonly onChosen: (deployment: string | undefined) => void;
  readonly onCancel: () => void;
}

function Candidates({ fault, onChosen, onCancel }: CandidatesProps): JSX.Element {
  const { candidates } = fault.data as { candidates: readonly Candidate[] };
  return (
    <Form
      submitLabel="Continue"
      onSubmit={async ({ deployment }) => onChosen(deployment)}
      onCancel={onCancel}
    >
      <Field name="Deployment" hint="The destination holds the backups of several deployments.">
        <select name="deployment">
          {candidates.map(({ deployment, backup_at: at, tenants }) => (
            <option key={deployment} value={deployment}>
              {formatTimestamp(Date.parse(at))}
              {tenants !== undefined && `, ${pluralize(tenants, 'tenant')}`} ({deployment})
            </option>
          ))}
        </select>
      </Field>
    </Form>
  );
}

function Progress({ restore }: { readonly restore: Restore }): JSX.Element | null {
  const { state, counts, error, finished_at: finishedAt = '' } = restore;
  const isRecent = Date.now() - Date.parse(finishedAt) < finishedShownMs;
  if (state !== 'running' && !isRecent && counts.failed === 0) return null;
  const title = state === 'running' ? 'Restoring the deployment' : 'The restore has finished';
  return (
    <section class="card backups-restore" aria-label={title}>
      <h2>{title}</h2>
      <p class="figure" role="status">
        {count(counts.restored)} of {pluralize(counts.total, 'tenant')} restored{' '}
        <small>
          {count(counts.skipped)} skipped, {count(counts.failed)} failed
        </small>
      </p>
      {error && <p class="fault">{sentence(error)}</p>}
      <BackupWarnings status={restore} />
      <Details restore={restore} />
      {state === 'done' && counts.failed > 0 && (
        <p class="hint">To retry the tenants that failed, restore all tenants again.</p>
      )}
    </section>
  );
}

function Details({ restore }: { readonly restore: Restore }): JSX.Element {
  return (
    <ul>
      {restore.items.map(
        ({ id, name, result, detail }) =>
          detail && (
            <li key={id} class={result === 'failed' ? 'fault' : 'soft'}>
              <b>{name}</b>: {detail}
            </li>
          ),
      )}
    </ul>
  );
}
