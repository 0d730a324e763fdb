/** The tenant's etcd users and roles. */
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { ConfirmButton, confirmAction } from '../../shared/confirm.tsx';
import { Stale, useQuery, Waiting } from '../../shared/query.tsx';
import { Table } from '../../shared/table.tsx';
import { pluralize } from '../../shared/text.ts';
import { notifyWriteError } from '../../shared/toasts.tsx';
import {
  callAuth,
  displayPermissionRange,
  fetchAccounts,
  permissionLabel,
  type Role,
  type User,
} from './accounts.ts';
import { UserForm, type UserFormTarget } from './user-forms.tsx';

/** `action` is a verb phrase for the error message. */
type Change = (action: string, path: string, body: object) => Promise<void>;

export function Users({ tenant }: { readonly tenant: string }): JSX.Element {
  const { data, fault, refetch } = useQuery((signal) => fetchAccounts(tenant, signal), [tenant]);
  const [formTarget, setFormTarget] = useState<UserFormTarget | null>(null);
  if (!data) return <Waiting fault={fault} />;
  const { isEnabled, users, roles, otherUsers, otherRoles } = data;
  const change: Change = async (action, path, body) => {
    await callAuth(tenant, path, body).catch((error) => notifyWriteError(error, action));
    refetch();
  };
  return (
    <>
      <p class="hint">
        {isEnabled
          ? 'etcd authentication is enabled. Each user has the permissions of their roles.'
          : 'etcd authentication is disabled, so these users and roles have no effect. To enable it, run etcdctl auth enable.'}
      </p>
      <Stale fault={fault} />
      <div class="after">
        <button type="button" onClick={() => setFormTarget({ kind: 'user' })}>
          New user
        </button>
        <button type="button" onClick={() => setFormTarget({ kind: 'role' })}>
          New role
        </button>
      </div>
      {users.length > 0 && (
        <Table name="users" headings={['User', 'Roles', '']}>
          {users.map((user) => (
            <UserRow
              key={user.name}
              user={user}
              roles={roles}
              change={change}
              setFormTarget={setFormTarget}
            />
          ))}
        </Table>
      )}
      {otherUsers > 0 && <p class="hint">{pluralize(otherUsers, 'more user')} not shown.</p>}
      {roles.length > 0 && (
        <Table name="roles" headings={['Role', 'Permissions', '']}>
          {roles.map((role) => (
            <RoleRow key={role.name} role={role} change={change} setFormTarget={setFormTarget} />
          ))}
        </Table>
      )}
      {otherRoles > 0 && <p class="hint">{pluralize(otherRoles, 'more role')} not shown.</p>}
      {formTarget && (
        <UserForm
          tenant={tenant}
          target={formTarget}
          onClose={() => setFormTarget(null)}
          onChanged={refetch}
        />
      )}
    </>
  );
}

interface RowProps {
  readonly change: Change;
  readonly setFormTarget: (formTarget: UserFormTarget) => void;
}

type UserRowProps = RowProps & { readonly user: User; readonly roles: readonly Role[] };

function UserRow({
  user: { name, roles: grantedRoles },
  roles,
  change,
  setFormTarget,
}: UserRowProps): JSX.Element {
  const others = roles.filter((role) => !grantedRoles.includes(role.name));
  // A single arrow key changes the selection, so a selection alone must not grant anything.
  const grant = async (select: HTMLSelectElement) => {
    const role = select.value;
    select.value = '';
    const action = `Grant role ${role} to ${name}`;
    if (await confirmAction({ action, detail: 'The change takes effect immediately.' }))
      await change(`grant role ${role} to ${name}`, 'user/grant', { user: name, role });
  };
  return (
    <tr>
      <td>
        <bdi>{name}</bdi>
      </td>
      <td>
        {grantedRoles.map((role) => (
          <Chip
            key={role}
            text={role}
            revokeLabel={`Revoke role ${role} from ${name}`}
            onRevoke={() =>
              void change(`revoke role ${role} from ${name}`, 'user/revoke', { name, role })
            }
          />
        ))}
        {others.length > 0 && (
          <select
            class="access-add"
            aria-label={`Grant a role to ${name}`}
            value=""
            onChange={(event) => void grant(event.currentTarget)}
          >
            <option value="">Add role</option>
            {others.map((role) => (
              <option key={role.name} value={role.name}>
                {role.name}
              </option>
            ))}
          </select>
        )}
      </td>
      <td>
        <button type="button" onClick={() => setFormTarget({ kind: 'password', name })}>
          Change password
        </button>
        <ConfirmButton
          label="Delete"
          action="Delete user"
          detail={`${name} will no longer be able to sign in. This cannot be undone.`}
          onConfirm={() => change(`delete user ${name}`, 'user/delete', { name })}
        />
      </td>
    </tr>
  );
}

type RoleRowProps = RowProps & { readonly role: Role };

function RoleRow({
  role: { name, permissions },
  change,
  setFormTarget,
}: RoleRowProps): JSX.Element {
  return (
    <tr>
      <td>
        <bdi>{name}</bdi>
      </td>
      <td>
        {name === 'root' && <span class="soft">full access</span>}
        {permissions.map((permission) => (
          <Chip
            key={`${permission.key} ${permission.range_end}`}
            text={`${permissionLabel(permission)} ${displayPermissionRange(permission)}`}
            revokeLabel={`Revoke access to ${displayPermissionRange(permission)} from ${name}`}
            onRevoke={() =>
              void change(`revoke a permission from ${name}`, 'role/revoke', {
                role: name,
                key: permission.key,
                range_end: permission.range_end ?? '',
              })
            }
          />
        ))}
        {name !== 'root' && (
          <button type="button" onClick={() => setFormTarget({ kind: 'role', name })}>
            Add permission
          </button>
        )}
      </td>
      <td>
        <ConfirmButton
          label="Delete"
          action="Delete role"
          detail={`Users with the role ${name} will lose its permissions. This cannot be undone.`}
          onConfirm={() => change(`delete role ${name}`, 'role/delete', { role: name })}
        />
      </td>
    </tr>
  );
}

interface ChipProps {
  readonly text: string;
  readonly revokeLabel: string;
  readonly onRevoke: () => void;
}

function Chip({ text, revokeLabel, onRevoke }: ChipProps): JSX.Element {
  const drop = async () => {
    if (
      await confirmAction({ action: revokeLabel, detail: 'The change takes effect immediately.' })
    )
      onRevoke();
  };
  return (
    <span class="access-chip">
      <bdi>{text}</bdi>
      <button
        type="button"
        aria-label={revokeLabel}
        title={revokeLabel}
        onClick={() => void drop()}
      >
        ×
      </button>
    </span>
  );
}
