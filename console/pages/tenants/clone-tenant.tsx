/** The dialog that creates a tenant from this tenant's current or past keys. */

import type { JSX } from 'preact';
import type { Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { navigate } from '../../core/route.ts';
import { adminBase, call } from '../../core/service.ts';
import { Dialog } from '../../shared/dialog.tsx';
import { Field, Form, type Submit } from '../../shared/form.tsx';
import { notify } from '../../shared/toasts.tsx';
import { NameField } from './new-tenant.tsx';
import type { TenantDialogProps } from './regions.tsx';
import { requireSameId } from './same-id.ts';

export function CloneTenant({ tenant, onChanged, onClose }: TenantDialogProps): JSX.Element {
  const clone: Submit = async ({ name = '', at }, closed) => {
    const body = { as: name, ...(at && { at: new Date(at).toISOString() }) };
    const url = `${adminBase}/tenants/${tenant.name}/clone`;
    await requireSameId(tenant);
    const { state } = await call<Tenant>(url, { method: 'POST', body });
    const isReady = state === 'active';
    notify({
      text: isReady ? `${name} is ready.` : `${name} will be available when cloning finishes.`,
    });
    onChanged();
    if (!closed.aborted) navigate({ path: name, options: {} });
  };
  return (
    <Dialog title={`Clone ${tenant.name}`} onClose={onClose}>
      <Form submitLabel="Clone" onSubmit={clone} onCancel={onClose}>
        <NameField value={`${tenant.name}-clone`} />
        <Field
          name="Point in time"
          hint="In your time zone. Leave empty to clone the current keys."
        >
          <input name="at" type="datetime-local" step="1" />
        </Field>
      </Form>
    </Dialog>
  );
}
