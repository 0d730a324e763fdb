/** The dialog that creates a tenant from a backup. */

import type { JSX } from 'preact';
import type { Admin } from '../../../api/responses/admin.ts';
import type { V1 } from '../../../api/responses/v1.ts';
import { navigate } from '../../core/route.ts';
import { adminBase, call } from '../../core/service.ts';
import { Dialog } from '../../shared/dialog.tsx';
import { Form, type Submit } from '../../shared/form.tsx';
import { count, formatTimestamp } from '../../shared/text.ts';
import { notify } from '../../shared/toasts.tsx';
import { NameField } from '../tenants/new-tenant.tsx';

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
  const restore: Submit = async ({ name = '' }, closed) => {
    const url = `${adminBase}/tenants/${name}/restore`;
    const { warning, detail } = await call<Partial<V1['restored'] & V1['partlyRestored']>>(url, {
      method: 'POST',
      body: { backup },
    });
    const notes = [detail, warning].filter(Boolean).join('; ');
    notify({ text: notes ? `Restored ${name}: ${notes}` : `Restored ${name}.` });
    if (!closed.aborted) navigate({ page: 'tenants', path: name, options: {} });
  };
  return (
    <Dialog title={`Restore a backup of ${tenant}`} onClose={onClose}>
      <p class="lead">
        Creates a tenant with the data from {formatTimestamp(Date.parse(takenAt))}, at revision{' '}
        {count(revision)}. The name must be unused or belong to an empty tenant. API tokens are not
        restored.
      </p>
      <Form submitLabel="Restore" onSubmit={restore} onCancel={onClose}>
        <NameField value={`${tenant.slice(0, 54)}-restored`} />
      </Form>
    </Dialog>
  );
}
