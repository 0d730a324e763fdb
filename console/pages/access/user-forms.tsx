/** The forms that create a user or a role, change a password, or add a permission. */
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { Dialog } from '../../shared/dialog.tsx';
import { focusOnMount } from '../../shared/focus.ts';
import { Field, Form, type Submit } from '../../shared/form.tsx';
import { callAuth, prefixRange } from './accounts.ts';

export type UserFormTarget =
  | { readonly kind: 'user' }
  | { readonly kind: 'password'; readonly name: string }
  /** With a name, the form adds a permission to that role. */
  | { readonly kind: 'role'; readonly name?: string };

interface UserFormProps {
  readonly tenant: string;
  readonly target: UserFormTarget;
  /** Also called after a failure, because a request may have taken effect. */
  readonly onChanged: () => void;
  readonly onClose: () => void;
}

export function UserForm({ tenant, target, onChanged, onClose }: UserFormProps): JSX.Element {
  const { kind } = target;
  const [existingName, setExistingName] = useState('name' in target ? target.name : undefined);
  const submit: Submit = async (fields, closed) => {
    const { name = existingName ?? '', password, permType, prefix = '' } = fields;
    const change = (path: string, body: object) => callAuth(tenant, path, body);
    if (kind === 'user') await change('user/add', { name, password });
    else if (kind === 'password') await change('user/changepw', { name, password });
    else {
      if (existingName === undefined) await change('role/add', { name });
      const perm = { permType, ...prefixRange(prefix.trim()) };
      // The role exists now, so another attempt must only add the permission.
      await change('role/grant', { name, perm }).finally(() => setExistingName(name));
    }
    if (!closed.aborted) onClose();
  };
  const titles = {
    user: 'New user',
    password: `New password for ${existingName}`,
    role: existingName === undefined ? 'New role' : `Add a permission to ${existingName}`,
  };
  return (
    <Dialog title={titles[kind]} onClose={onClose}>
      <Form
        submitLabel={
          kind === 'password' ? 'Change password' : existingName === undefined ? 'Create' : 'Add'
        }
        onSubmit={(fields, closed) => submit(fields, closed).finally(onChanged)}
        onCancel={onClose}
      >
        {existingName === undefined && (
          <Field name="Name">
            <input name="name" required autocomplete="off" spellcheck={false} ref={focusOnMount} />
          </Field>
        )}
        {kind !== 'role' && (
          <Field name="Password">
            <input name="password" type="password" required autocomplete="new-password" />
          </Field>
        )}
        {kind === 'role' && (
          <>
            <Field name="Permissions">
              <select name="permType">
                <option value="READ">read</option>
                <option value="READWRITE">read and write</option>
                <option value="WRITE">write</option>
              </select>
            </Field>
            <Field name="Key prefix">
              <input name="prefix" class="mono" placeholder="all keys" spellcheck={false} />
            </Field>
          </>
        )}
      </Form>
    </Dialog>
  );
}
