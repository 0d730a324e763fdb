/** Another tenant with the keys that this one has, or had. */
import type { JSX } from 'preact';
import { adminBase, call } from '../../core/service.ts';
import { Dialog } from '../../shared/dialog.tsx';
import { Field, Form } from '../../shared/form.tsx';
import { tell } from '../../shared/notes.tsx';
import { NameField } from './new-tenant.tsx';
import type { Tenant } from './registry.ts';

interface CloneTenantProps {
  readonly tenant: Tenant;
  readonly onMade: (name: string) => void;
  readonly onClose: () => void;
}

export function CloneTenant({ tenant, onMade, onClose }: CloneTenantProps): JSX.Element {
  const clone = async ({ name = '', at }: Readonly<Record<string, string>>) => {
    const body = { as: name, ...(at && { at: new Date(at).toISOString() }) };
    const url = `${adminBase}/tenants/${tenant.name}/clone`;
    const { state } = await call<Tenant>(url, { method: 'POST', body });
    const isReady = state === 'active';
    tell({
      text: isReady ? `${name} is ready.` : `${name} will be available when cloning finishes.`,
    });
    onMade(name);
  };
  return (
    <Dialog title={`Clone ${tenant.name}`} onClose={onClose}>
      <Form word="Clone" onSubmit={clone} onCancel={onClose}>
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
