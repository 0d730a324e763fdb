/** Operator tokens, and the audit log of the admin API. */
import type { JSX } from 'preact';
import { navigate, route } from '../../core/route.ts';
import { Choice } from '../../shared/choice.tsx';
import { useQuery, Waiting } from '../../shared/query.tsx';
import { fetchScope } from '../tenants/registry.ts';
import './access.css';
import { AuditLog } from './audit-log.tsx';
import { Tokens } from './tokens.tsx';

export function Operators(): JSX.Element {
  const { data: scope, fault } = useQuery(fetchScope, []);
  if (!scope) return <Waiting fault={fault} />;
  const part = route.value.path === 'log' ? 'log' : '';
  return (
    <main class="page">
      <h1>Operator access</h1>
      {scope === 'operator' ? (
        <>
          <p class="lead">
            An operator token can list or manage tenants, but cannot read their keys.
          </p>
          <Choice
            name="Show"
            options={[
              ['', 'Operator tokens'],
              ['log', 'Audit log'],
            ]}
            value={part}
            onChange={(path) => navigate({ path, options: {} })}
          />
          {part === 'log' ? <AuditLog tenant={null} /> : <Tokens tenant={null} />}
        </>
      ) : (
        <p class="lead">
          Your token has the scope {scope}. Sign in with QUORATE_API_TOKEN to manage operator tokens
          and read the audit log.
        </p>
      )}
    </main>
  );
}
