/** The Access page: a tenant's tokens, its users and roles, and its audit log. */
import type { JSX } from 'preact';
import type { Caller, KeyRange } from '../../core/caller.ts';
import type { PageProps } from '../../core/page-props.ts';
import { navigate, route } from '../../core/route.ts';
import { RequestError } from '../../core/service.ts';
import { Choice } from '../../shared/choice.tsx';
import { Waiting } from '../../shared/query.tsx';
import { formatTimestamp } from '../../shared/text.ts';
import { displayRange } from '../keys/state/key-scope.ts';
import './access.css';
import { AuditLog } from './audit-log.tsx';
import { Tokens } from './tokens.tsx';
import { Users } from './users.tsx';

const parts = [
  ['', 'Tokens', Tokens],
  ['users', 'Users and roles', Users],
  ['log', 'Audit log', AuditLog],
] as const;

type Part = (typeof parts)[number][0];

export function Access({ tenant, caller }: PageProps): JSX.Element {
  if (!caller) return <Waiting fault={new RequestError(503, 'no-leader', '')} />;
  const { path } = route.value;
  const [part, , Section] = parts.find(([name]) => name === path) ?? parts[0];
  const mayManage = caller.scope === 'admin' || caller.scope === 'operator';
  return (
    <main class="page">
      <h1>Access</h1>
      <p class="lead">{describePermissions(caller)}</p>
      {caller.who === '' && (
        <p class="fault">
          This tenant is open to everyone who can reach the server, with or without a token. To
          require one, set <code>QUORATE_API_TOKEN</code> on the server.
        </p>
      )}
      {!mayManage && (
        <p class="hint">
          To manage tokens, users and roles, or to read the audit log, sign in with an admin token.
        </p>
      )}
      {mayManage && (
        <>
          <Choice<Part>
            name="Show"
            options={parts.map(([name, label]) => [name, label])}
            value={part}
            onChange={(path) => navigate({ path, options: {} })}
          />
          <Section tenant={tenant} />
        </>
      )}
    </main>
  );
}

function describePermissions({ who, scope, read, write, expires_at: end }: Caller): string {
  const until = end === null ? '' : ` until ${formatTimestamp(Date.parse(end))}`;
  const [kind, name = ''] = who.split(/:(.*)/);
  const subjects = { token: `Your token “${name}”`, user: `You are signed in as ${name} and` };
  const subject = subjects[kind as keyof typeof subjects]?.trim() ?? 'You';
  if (scope === 'operator') return `${subject} have full operator access.`;
  if (scope === 'admin') return `${subject} can read, write and manage this tenant${until}.`;
  if (read.length + write.length === 0) return `${subject} cannot read or write any keys.`;
  const isSameRanges = JSON.stringify(read) === JSON.stringify(write);
  const actions = isSameRanges
    ? [`read and write ${listRanges(read)}`]
    : [
        read.length > 0 && `read ${listRanges(read)}`,
        write.length > 0 && `write ${listRanges(write)}`,
      ];
  return `${subject} can ${actions.filter(Boolean).join(', and ')}${until}.`;
}

const listRanges = (ranges: readonly KeyRange[]): string =>
  ranges
    .map((range) => (displayRange(range) === '…' ? 'all keys' : displayRange(range)))
    .join(', ');
