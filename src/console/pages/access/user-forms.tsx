/** What a new user, password or role needs. */
import type { JSX } from 'preact';
import { Dialog } from '../../shared/dialog.tsx';
import { focused } from '../../shared/focus.ts';
import { Field, Form } from '../../shared/form.tsx';
import { changeAuth, keysFrom } from './accounts.ts';

export type Asked =
  | { readonly kind: 'user' }
  | { readonly kind: 'password'; readonly name: string }
  /** With a name: more keys for that role. */
  | { readonly kind: 'role'; readonly name?: string };

interface UserFormProps {
  readonly tenant: string;
  readonly asked: Asked;
  readonly onDone: () => void;
  readonly onClose: () => void;
}

export function UserForm({ tenant, asked, onDone, onClose }: UserFormProps): JSX.Element {
  const { kind } = asked;
  const known = 'name' in asked ? asked.name : undefined;
  const submit = async (fields: Readonly<Record<string, string>>) => {
    const { name = known ?? '', password, permType, prefix = '' } = fields;
    const change = (path: string, body: object) => changeAuth(tenant, path, body);
    if (kind === 'user') await change('user/add', { name, password });
    else if (kind === 'password') await change('user/changepw', { name, password });
    else {
      if (known === undefined) await change('role/add', { name });
      await change('role/grant', { name, perm: { permType, ...keysFrom(prefix) } });
    }
    onDone();
  };
  const titles = {
    user: 'New user',
    password: `New password for ${known}`,
    role: known === undefined ? 'New role' : `Add a permission to ${known}`,
  };
  return (
    <Dialog title={titles[kind]} onClose={onClose}>
      <Form
        word={kind === 'password' ? 'Change password' : known === undefined ? 'Create' : 'Add'}
        onSubmit={submit}
        onCancel={onClose}
      >
        {known === undefined && (
          <Field name="Name">
            <input name="name" required autocomplete="off" spellcheck={false} ref={focused} />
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
