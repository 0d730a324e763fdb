/** The dialog that creates a token or a sign-in link for the console. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import { hrefOf } from '../../core/route.ts';
import { adminBase, baseOf, call, root } from '../../core/service.ts';
import { Dialog } from '../../shared/dialog.tsx';
import { focusOnMount } from '../../shared/focus.ts';
import { Field, Form } from '../../shared/form.tsx';

export interface CreatedSecret {
  readonly description: string;
  readonly text: string;
}

interface NewTokenProps {
  /** Null for an operator token. */
  readonly tenant: string | null;
  /** Whether a sign-in link is preselected. */
  readonly isLink?: boolean;
  /** Runs just before the request, and throws to prevent it. */
  readonly check?: () => Promise<unknown>;
  readonly onCreated: (created: CreatedSecret) => void;
  readonly onClose: () => void;
}

export const tokensUrl = (tenant: string | null): string =>
  tenant === null ? `${adminBase}/tokens` : `${baseOf(tenant)}/v1/tokens`;

export const tenantScopes = { read: 'read', write: 'read and write', admin: 'admin' };
export const operatorScopes = { 'tenants:read': 'list tenants', 'tenants:write': 'manage tenants' };

export function NewToken({
  tenant,
  isLink,
  check,
  onCreated,
  onClose,
}: NewTokenProps): JSX.Element {
  const [scope, setScope] = useState(tenant === null ? 'tenants:read' : 'read');
  const target = tenant ?? 'the admin API';
  const create = async (fields: Readonly<Record<string, string>>) => {
    const { name = '', form = '', prefixes = '', ttl = '' } = fields;
    const named = prefixes
      .split('\n')
      .map((line) => line.trim())
      .filter(Boolean);
    const link = form === 'link';
    const body = {
      name,
      scope,
      ttl,
      ...(link && { link }),
      ...(named.length > 0 && { prefixes: named }),
    };
    await check?.();
    const { token } = await call<V1['newToken']>(tokensUrl(tenant), { method: 'POST', body });
    if (!link)
      return onCreated({ description: `This token grants access to ${target}.`, text: token });
    const fragment = hrefOf({ tenant, page: 'keys', path: '', options: { link: token } });
    onCreated({
      description: `This link signs one person in to ${tenant}.`,
      text: `${root}/console/${fragment}`,
    });
  };
  return (
    <Dialog title={`Grant access to ${target}`} onClose={onClose}>
      <Form submitLabel="Create" onSubmit={create} onCancel={onClose}>
        <Field name="Name">
          <input
            name="name"
            maxLength={64}
            autocomplete="off"
            spellcheck={false}
            ref={focusOnMount}
          />
        </Field>
        {tenant !== null && (
          <Field name="Type">
            <select name="form">
              <option value="token">API token</option>
              <option value="link" selected={isLink}>
                One-time sign-in link
              </option>
            </select>
          </Field>
        )}
        <Field name="Permissions">
          <select value={scope} onChange={(event) => setScope(event.currentTarget.value)}>
            {Object.entries(tenant === null ? operatorScopes : tenantScopes).map(
              ([value, text]) => (
                <option key={value} value={value}>
                  {text}
                </option>
              ),
            )}
          </select>
        </Field>
        {tenant !== null && (
          <Field
            name="Key prefixes"
            hint={
              scope === 'admin'
                ? 'An admin token has access to all keys.'
                : 'One per line. Leave empty to allow all keys.'
            }
          >
            <textarea
              name="prefixes"
              disabled={scope === 'admin'}
              rows={2}
              placeholder="all keys"
              spellcheck={false}
            />
          </Field>
        )}
        <Field name="Expires after">
          <select name="ttl">
            <option value="12h">12 hours</option>
            <option value="30d" selected={!isLink}>
              30 days
            </option>
            <option value="90d">90 days</option>
            <option value="365d">1 year</option>
          </select>
        </Field>
      </Form>
    </Dialog>
  );
}
