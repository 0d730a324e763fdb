/** The API tokens of a tenant, or the operator tokens. */

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import { useShortcuts } from '../../core/keyboard.ts';
import { displayName } from '../../core/names.ts';
import { call } from '../../core/service.ts';
import { Ago } from '../../shared/ago.tsx';
import { useClock } from '../../shared/clock.ts';
import { ConfirmButton } from '../../shared/confirm.tsx';
import { useQuery, Waiting } from '../../shared/query.tsx';
import { Secret } from '../../shared/secret.tsx';
import { Table } from '../../shared/table.tsx';
import { formatRemaining, formatTimestamp } from '../../shared/text.ts';
import { notify, notifyWriteError } from '../../shared/toasts.tsx';
import {
  type CreatedSecret,
  NewToken,
  operatorScopes,
  tenantScopes,
  tokensUrl,
} from './new-token.tsx';

type Token = V1['token'] | (Admin['operatorToken'] & { prefixes?: undefined; type?: undefined });

const scopeLabels = { ...tenantScopes, ...operatorScopes };

const typeLabels = { token: 'API token', link: 'unused link', session: 'signed in by link' };
/** Someone may use a link at any time. */
const linksEveryMs = 5_000;

/** Shows the operator tokens if `tenant` is null. */
export function Tokens({ tenant }: { readonly tenant: string | null }): JSX.Element {
  const url = tokensUrl(tenant);
  const headings = [
    'Name',
    ...(tenant === null ? [] : ['Type']),
    'Permissions',
    tenant === null ? 'ID' : 'Keys',
    'Created',
    'Expires',
    '',
  ];
  const { data, fault, refetch } = useQuery(
    (signal) => call<{ tokens: readonly Token[] }>(url, { signal }),
    [url],
  );
  useEffect(() => {
    if (!data?.tokens.some(({ type }) => type === 'link')) return;
    const timer = setTimeout(refetch, linksEveryMs);
    return () => clearTimeout(timer);
  }, [data, fault]);
  const [isDialogOpen, setDialogOpen] = useState(false);
  const [created, setCreated] = useState<CreatedSecret | null>(null);
  useClock(60_000);
  useShortcuts([{ key: 'n', description: 'New token', run: () => setDialogOpen(true) }]);
  if (!data) return <Waiting fault={fault} />;
  const revoke = async ({ id, name }: Token) => {
    try {
      await call(`${url}/${id}`, { method: 'DELETE' });
      notify({ text: `Revoked token ${name || id}.` });
    } catch (error) {
      notifyWriteError(error, 'revoke the token');
    }
    refetch();
  };
  return (
    <>
      <div class="after">
        <button type="button" class="is-main" onClick={() => setDialogOpen(true)}>
          New token <kbd>N</kbd>
        </button>
      </div>
      {created && <Secret {...created} onDone={() => setCreated(null)} />}
      {data.tokens.length === 0 ? (
        <p class="hint">
          {tenant === null ? 'There are no operator tokens.' : 'This tenant has no tokens.'}
        </p>
      ) : (
        <Table name="tokens" headings={headings}>
          {data.tokens.map((token) => (
            <tr key={token.id}>
              <td title={token.id}>
                {token.name ? <bdi>{token.name}</bdi> : <span class="soft">{token.id}</span>}
              </td>
              {token.type && <td>{typeLabels[token.type]}</td>}
              <td>{scopeLabels[token.scope]}</td>
              <td>
                {!token.prefixes && <span class="mono soft">{token.id}</span>}
                {token.prefixes?.length === 0 && <span class="soft">all keys</span>}
                <bdi class="mono">
                  {token.prefixes?.map((prefix) => `${displayName(prefix)}…`).join(' ')}
                </bdi>
              </td>
              <td class="number is-wide" title={formatTimestamp(Date.parse(token.created_at))}>
                <Ago ms={Date.parse(token.created_at)} />
              </td>
              <td class="number" title={formatTimestamp(Date.parse(token.expires_at))}>
                <span class="soft is-narrow">expires </span>
                {expiryText(token)}
              </td>
              <td>
                <ConfirmButton
                  label="Revoke"
                  action="Revoke token"
                  detail={`Clients that use the token “${token.name || token.id}” will lose access. This cannot be undone.`}
                  onConfirm={() => revoke(token)}
                />
              </td>
            </tr>
          ))}
        </Table>
      )}
      {isDialogOpen && (
        <NewToken
          tenant={tenant}
          onClose={() => {
            setDialogOpen(false);
            // A request whose response was lost may have created a token.
            refetch();
          }}
          onCreated={(created) => {
            setCreated(created);
            setDialogOpen(false);
            refetch();
          }}
        />
      )}
    </>
  );
}

function expiryText({ expires_at: end }: Token): string {
  const seconds = (Date.parse(end) - Date.now()) / 1_000;
  return seconds > 0 ? `in ${formatRemaining(seconds)}` : 'expired';
}
