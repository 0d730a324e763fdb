/** The dialog that restores a backup, as a copy or in place. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import { isOutcomeUnknown } from '../../core/outcome.ts';
import { navigate } from '../../core/route.ts';
import { adminBase, call, type RequestError } from '../../core/service.ts';
import { confirmAction } from '../../shared/confirm.tsx';
import { Dialog } from '../../shared/dialog.tsx';
import { Form, type Submit } from '../../shared/form.tsx';
import { count, formatTimestamp } from '../../shared/text.ts';
import { notify } from '../../shared/toasts.tsx';
import { NameField } from '../tenants/new-tenant.tsx';
import { adviseIfTaken } from '../tenants/registry.ts';

export type Backup = Listed & {
  [Field in 'backup' | 'taken_at' | 'revision' | 'bytes']: NonNullable<Listed[Field]>;
};
type Listed = Admin['backups']['items'][number];

interface RestoreProps {
  readonly backup: Backup;
  readonly onClose: () => void;
}

export function RestoreTenant({ backup: item, onClose }: RestoreProps): JSX.Element {
  const { tenant, backup, taken_at: takenAt, revision } = item;
  const [replace, setReplace] = useState(false);
  const [isSent, setSent] = useState(false);
  const [namesInDoubt] = useState(() => new Set<string>());
  const explain = (name: string, error: RequestError): never => {
    if (replace) return adviseIfTaken('Restore the backup as a copy instead.')(error);
    if (isOutcomeUnknown(error)) namesInDoubt.add(name);
    if (error.code === 'tenant-exists' && namesInDoubt.has(name))
      throw new Error(
        `${name} already exists, and your earlier request may have created it. Check it on the Tenants page before you restore another copy.`,
      );
    return adviseIfTaken('Choose an unused name.')(error);
  };
  const restore: Submit = async ({ name = tenant }, closed) => {
    if (replace && !(await confirmReplacement(item))) return;
    setSent(true);
    const url = `${adminBase}/tenants/${name}/restore`;
    const { warning, detail } = await call<Partial<V1['restored'] & V1['partlyRestored']>>(url, {
      method: 'POST',
      body: { backup, replace },
    })
      .catch((error) => explain(name, error))
      .finally(() => setSent(false));
    const notes = [detail, warning].filter(Boolean).join('; ');
    notify({ text: notes ? `Restored ${name}: ${notes}` : `Restored ${name}.` });
    if (!closed.aborted) navigate({ page: 'tenants', path: name, options: {} });
  };
  return (
    <Dialog title={`Restore a backup of ${tenant}`} onClose={onClose}>
      <p class="lead">
        This backup has the data from {formatTimestamp(Date.parse(takenAt))}, at revision{' '}
        {count(revision)}. API tokens are not restored.
      </p>
      <Form
        submitLabel={replace ? 'Replace…' : 'Restore'}
        onSubmit={restore}
        {...(!isSent && { onCancel: onClose })}
      >
        {!replace && (
          <>
            <NameField value={`${tenant.slice(0, 54)}-restored`} />
            <p class="soft">
              The name must be unused. A copy needs its own erasure, because erasing the original
              does not remove it.
            </p>
          </>
        )}
        <label class="check">
          <input type="checkbox" checked={replace} onChange={() => setReplace(!replace)} />
          Replace the tenant's current data instead of creating a copy
        </label>
        {isSent && <p role="status">Restoring… This continues if you close the dialog.</p>}
      </Form>
    </Dialog>
  );
}

function confirmReplacement({
  tenant,
  taken_at: takenAt,
  owner,
  same_origin,
}: Backup): Promise<boolean> {
  const loss =
    owner === 'former' && !same_origin
      ? 'This backup is from an earlier tenant with this name, and is refused if that was another customer. The tenant loses all its current data.'
      : `The tenant loses every change since ${formatTimestamp(Date.parse(takenAt))}.`;
  return confirmAction({
    action: "Replace the tenant's data",
    detail: `${loss} Its history is discarded, its API tokens stop working, and its watches are canceled. The replaced data stays in the Deleted list until it is purged, after 7 days by default. Undeleting it reverses this restore, but does not bring the history back.`,
    tenant,
    requiresName: 'always',
  });
}
