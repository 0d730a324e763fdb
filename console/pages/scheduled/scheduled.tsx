/** A tenant's scheduled calls, which the user can retry, cancel or resume. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import { searchShortcut, useShortcuts } from '../../core/keyboard.ts';
import { displayName } from '../../core/names.ts';
import { asRefusal } from '../../core/outcome.ts';
import type { PageProps } from '../../core/page-props.ts';
import { navigate, route } from '../../core/route.ts';
import { baseOf, call } from '../../core/service.ts';
import { isSecretText, mask, maskText } from '../../formats/secrets.ts';
import { Freshness, usePause } from '../../live/pause.tsx';
import { Badge } from '../../shared/badge.tsx';
import { useBusy } from '../../shared/busy.ts';
import { Choice } from '../../shared/choice.tsx';
import { ConfirmButton } from '../../shared/confirm.tsx';
import { PageLinks } from '../../shared/page-links.tsx';
import { Stale, useQuery, Waiting } from '../../shared/query.tsx';
import { isSameTenant } from '../../shared/same-tenant.ts';
import { Table } from '../../shared/table.tsx';
import { formatDuration, formatTimestamp, pluralize } from '../../shared/text.ts';
import { notify, notifyWriteError } from '../../shared/toasts.tsx';
import './scheduled.css';

type Call = V1['scheduledCall'];
type Change = (action: keyof typeof outcomes, call?: Call) => Promise<void>;

const pollMs = 5_000;
const searchedPagesMax = 25;
const triesMax = 3;
const shownCharactersMax = 300;
const views = [
  ['', 'All'],
  ['failing', 'With errors'],
  ['failed', 'Failed'],
] as const;

/** The message if an action has changed something, and if it has not. */
const outcomes = {
  retry: ['The call will run again.', 'The call is already running, or no longer exists.'],
  cancel: ['Canceled the call.', 'The call no longer exists.'],
  resume: ['Resumed the calls.', 'No calls were held.'],
} as const;

export function Scheduled({ tenant, caller }: PageProps): JSX.Element {
  const mayManage = !caller || caller.scope === 'admin' || caller.scope === 'operator';
  return (
    <main class="page">
      <h1>Scheduled calls</h1>
      <p class="lead">The procedures and tasks that transactions have scheduled to run later.</p>
      {mayManage ? (
        <Calls tenant={tenant} mayResume={caller?.scope === 'operator'} />
      ) : (
        <p class="hint">To see scheduled calls, sign in with an admin token.</p>
      )}
    </main>
  );
}

function Calls({ tenant, mayResume }: { tenant: string; mayResume: boolean }): JSX.Element {
  const { cursor, function: name = '', id = '' } = route.value.options;
  // The service finds a call by its function and its whole ID.
  const filter = name ? { function: name, ...(id && { id }) } : {};
  useShortcuts([searchShortcut]);
  const [view] = views.find(([path]) => path === route.value.path) ?? views[0];
  const base = `${baseOf(tenant)}/v1/scheduled`;
  const [state, setState] = useState('');
  // No watch reports a change of calls, so the page polls for as long as they keep changing.
  const pause = usePause({ tenant, state, traffic: '', isUnsettled: false, everyMs: pollMs });
  const { data, fault, refetch } = useQuery(
    async (signal) => {
      const page = await readPage(base, view, filter, cursor, signal);
      setState(page.calls.map(({ version }) => version).join());
      return { ...page, atMs: Date.now() };
    },
    [base, view, name, id, cursor, pause.everyMs],
    pause.everyMs,
  );
  if (!data) return <Waiting fault={fault} />;
  const change: Change = async (action, target) => {
    try {
      const { changed } = target
        ? await changeShown(base, action, target)
        : await call<V1['changedCalls']>(`${base}/${action}`, { method: 'POST' });
      notify({ text: outcomes[action][changed ? 0 : 1] });
    } catch (error) {
      notifyWriteError(error, `${action} the ${target ? 'call' : 'calls'}`);
    }
    refetch();
  };
  const held = data.held === 'all' ? 'calls' : 'tasks';
  return (
    <>
      <div class="scheduled-line">
        <Choice
          name="Show"
          options={views}
          value={view}
          onChange={(path) => navigate({ path, options: filter })}
        />
        <input
          id="search"
          class="mono"
          type="search"
          aria-label="Function"
          placeholder="Function"
          spellcheck={false}
          value={name}
          onInput={(event) =>
            navigate({ options: { id, function: event.currentTarget.value.trim() } }, 'replace')
          }
        />
        <input
          class="mono"
          type="search"
          aria-label="Call ID"
          placeholder="Whole ID"
          spellcheck={false}
          disabled={!name}
          value={id}
          onInput={(event) =>
            navigate({ options: { function: name, id: event.currentTarget.value } }, 'replace')
          }
        />
        <Freshness {...pause} atMs={data.atMs} />
      </div>
      <Stale fault={fault} />
      {data.held !== 'none' && (
        <div class="after">
          The {held} are held until an operator resumes them, because this tenant is{' '}
          {data.held === 'all' ? 'a copy of another one' : 'a recovered copy'}.
          {mayResume && (
            <ConfirmButton
              label="Resume"
              action={`Resume ${held}`}
              detail={`The ${held} that are due run at once. If the original tenant still runs them too, they can take effect twice.`}
              requiresName="in-production"
              onConfirm={() => change('resume')}
            />
          )}
        </div>
      )}
      {data.calls.length === 0 ? (
        <p class="hint">
          There are no {view || 'scheduled'} calls{name && ' that match'}
          {cursor || data.next_cursor ? ' on this page.' : '.'}
        </p>
      ) : (
        <Table name="scheduled" headings={['Call', 'State', 'Next attempt', '']}>
          {data.calls.map((item) => (
            <Row key={`${item.function} ${item.id}`} item={item} change={change} />
          ))}
        </Table>
      )}
      <PageLinks items="calls" nextCursor={data.next_cursor} />
    </>
  );
}

/**
 * Changes a call only if the application has not replaced it since it was shown. Each attempt and each
 * period changes the version too, so this compares what the application chose.
 */
async function changeShown(base: string, action: string, shown: Call): Promise<V1['changedCalls']> {
  const id = { function: shown.function, id: shown.id };
  for (let tries = 0, version = shown.version; tries < triesMax; tries++) {
    const body = { ...id, version };
    const result = await call<V1['changedCalls']>(`${base}/${action}`, { method: 'POST', body });
    if (result.changed) return result;
    const [current] = (await readPage(base, '', id).catch(asRefusal)).calls;
    if (!current || current.version === version) return result;
    const hasFixedTime = !shown.every_ms && current.state !== 'failed';
    if (
      JSON.stringify([current.input, current.every_ms]) !==
        JSON.stringify([shown.input, shown.every_ms]) ||
      (hasFixedTime && current.scheduled_at !== shown.scheduled_at)
    )
      throw new Error(
        'the application has replaced it since it was shown, so nothing was changed.',
      );
    version = current.version;
  }
  throw new Error('it keeps changing, so nothing was changed. Try again.');
}

/** The service has no index of the calls that are still retried, so their view searches several pages. */
async function readPage(
  base: string,
  view: string,
  filter: object,
  from?: string,
  signal?: AbortSignal,
) {
  for (let [cursor, pages] = [from, 1]; ; pages++) {
    const query = new URLSearchParams({
      ...filter,
      ...(view === 'failed' && { failed: '1' }),
      ...(cursor && { cursor }),
    });
    const page = await call<V1['scheduledCalls']>(`${base}?${query}`, signal && { signal });
    const calls = page.calls.filter(({ error }) => view !== 'failing' || error !== null);
    if (calls.length > 0 || !page.next_cursor || pages === searchedPagesMax)
      return { ...page, calls };
    cursor = page.next_cursor;
  }
}

function Row({ item, change }: { item: Call; change: Change }): JSX.Element {
  const { state, attempts, error, next_attempt_at: nextAt, every_ms: everyMs } = item;
  const [isBusy, run] = useBusy();
  const name = `${item.function} ${displayName(item.id)}`;
  const mayRetry = state === 'failed' || (state !== 'running' && attempts > 0);
  const retry = async () => {
    if (await isSameTenant()) await change('retry', item);
  };
  return (
    <tr>
      <td>
        <div>
          <bdi class="mono">{name}</bdi> <span class="soft">{item.kind}</span>
        </div>
        {error && <Text label="Error" text={error} />}
        {item.input !== undefined && <Text label="Input" text={JSON.stringify(item.input)} />}
      </td>
      <td>
        <Badge state={state} />
        {attempts > 0 && <div class="soft">{pluralize(attempts, 'attempt')}</div>}
      </td>
      <td>
        {nextAt && formatTimestamp(Date.parse(nextAt))}
        {everyMs && <div class="soft">every {formatDuration(everyMs / 1_000)}</div>}
      </td>
      <td>
        {mayRetry && (
          <button type="button" aria-busy={isBusy} onClick={() => run(retry)}>
            Retry
          </button>
        )}
        <ConfirmButton
          label="Delete"
          action="Delete call"
          detail={`This cancels ${name}, so it will not run${everyMs ? ' again' : ''}. A task that has begun continues.`}
          onConfirm={() => change('cancel', item)}
        />
      </td>
    </tr>
  );
}

/** Hides secrets as in a key's value, and the end of a long text. */
function Text({ label, text }: { label: string; text: string }): JSX.Element {
  const [isRevealed, setRevealed] = useState(false);
  const masked = isSecretText(text) ? mask : maskText(text);
  const cut =
    masked.length > shownCharactersMax ? `${masked.slice(0, shownCharactersMax)}…` : masked;
  const shown = isRevealed ? text : cut;
  return (
    <div>
      <span class="soft">{label}: </span>
      <bdi class="mono">{shown}</bdi>{' '}
      {shown !== text && (
        <button type="button" class="plain" onClick={() => setRevealed(true)}>
          {masked === text ? 'Show all' : 'Reveal'}
        </button>
      )}
    </div>
  );
}
