import type { JSX } from 'preact';
import { adminBase, call } from '../../core/service.ts';
import { Dialog } from '../../shared/dialog.tsx';
import { focused } from '../../shared/focus.ts';
import { Field, Form } from '../../shared/form.tsx';
import { tell } from '../../shared/notes.tsx';
import { labelsIn } from './labels.ts';
import { MembersField } from './limits.tsx';

interface NewTenantProps {
  readonly onMade: (name: string) => void;
  readonly onClose: () => void;
}

const nameRule = 'Lowercase letters, digits and hyphens. No hyphen at the start or end.';

export function NameField({ value = '' }: { readonly value?: string }): JSX.Element {
  return (
    <Field name="Name" hint={nameRule}>
      <input
        name="name"
        class="mono"
        title={nameRule}
        defaultValue={value}
        required
        pattern="[a-z0-9]([a-z0-9\-]{0,61}[a-z0-9])?"
        autocomplete="off"
        spellcheck={false}
        ref={focused}
      />
    </Field>
  );
}

export function NewTenant({ onMade, onClose }: NewTenantProps): JSX.Element {
  const create = async ({
    name = '',
    size,
    labels = '',
    adopt,
  }: Readonly<Record<string, string>>) => {
    // A tenant that is there keeps its members.
    const own = adopt ? { adopt: true } : size ? { size: Number(size) } : {};
    const body = { ...own, labels: labelsIn(labels) };
    await call(`${adminBase}/tenants/${name}`, { method: 'PUT', body });
    tell({ text: `${name} is ready.` });
    onMade(name);
  };
  return (
    <Dialog title="New tenant" onClose={onClose}>
      <Form word="Create" onSubmit={create} onCancel={onClose}>
        <NameField />
        <MembersField size={null} />
        <Field name="Labels" hint="One per line, such as stage=production">
          <textarea name="labels" rows={2} spellcheck={false} />
        </Field>
        <label class="check">
          <input type="checkbox" name="adopt" />
          Adopt an existing tenant that is not listed here, keeping its data and members
        </label>
      </Form>
    </Dialog>
  );
}
