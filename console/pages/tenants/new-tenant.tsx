import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { navigate } from '../../core/route.ts';
import { adminBase, call } from '../../core/service.ts';
import { Dialog } from '../../shared/dialog.tsx';
import { focusOnMount } from '../../shared/focus.ts';
import { Field, Form, type Submit } from '../../shared/form.tsx';
import { notify } from '../../shared/toasts.tsx';
import { labelsIn } from './labels.ts';
import { MembersField } from './limits.tsx';
import { type Placement, RegionFields, regionsIn } from './regions.tsx';
import { adviseIfTaken, namePattern } from './registry.ts';

interface NewTenantProps {
  readonly hasRegions: boolean;
  readonly onChanged: () => void;
  readonly onClose: () => void;
}

const defaultSize = 3;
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
        pattern={namePattern}
        autocomplete="off"
        spellcheck={false}
        ref={focusOnMount}
      />
    </Field>
  );
}

export function NewTenant({ hasRegions, onChanged, onClose }: NewTenantProps): JSX.Element {
  const [members, setMembers] = useState(defaultSize);
  // The key stays the same if the form is submitted again after a failure.
  const [creationKey] = useState(() =>
    crypto.getRandomValues(new Uint32Array(8)).join('').slice(0, 64),
  );
  const create: Submit = async (fields, closed) => {
    const { name = '', size, labels = '', adopt } = fields;
    const regions = regionsIn(fields);
    const placement = {
      ...(size && { size: Number(size) }),
      ...(regions.length > 0 && { regions }),
    };
    // An adopted tenant keeps its members.
    const settings = adopt ? { adopt: true } : placement;
    const body = { ...settings, labels: labelsIn(labels) };
    const { warning = '' } = await call<Placement>(`${adminBase}/tenants/${name}`, {
      method: 'PUT',
      headers: { 'kv-creation-key': creationKey },
      body,
    }).catch(
      adviseIfTaken(
        'Choose another name. If that tenant was created by its first request, you can adopt it instead.',
      ),
    );
    notify({ text: `${name} is ready. ${warning}` });
    onChanged();
    if (closed.aborted) return;
    onClose();
    navigate({ path: name, options: {} });
  };
  return (
    <Dialog title="New tenant" onClose={onClose}>
      <Form submitLabel="Create" onSubmit={create} onCancel={onClose}>
        <NameField />
        <MembersField size={null} onChange={(size) => setMembers(size || defaultSize)} />
        {hasRegions && <RegionFields members={members} />}
        <Field name="Labels" hint="One per line, such as stage=production">
          <textarea name="labels" rows={2} spellcheck={false} />
        </Field>
        <label class="check">
          <input type="checkbox" name="adopt" />
          Adopt an existing tenant that was created by its first request, and keep its data
        </label>
      </Form>
    </Dialog>
  );
}
