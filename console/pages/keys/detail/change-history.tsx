/** The history of a key or folder, with a one-line summary of each change. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { displayName } from '../../../core/names.ts';
import { Ago } from '../../../shared/ago.tsx';
import { Glow } from '../../../shared/glow.tsx';
import { count, formatTimestamp, pluralize } from '../../../shared/text.ts';
import type { HistoryEntry, KeyEvent } from '../state/feed.ts';
import type { Store } from '../state/store.ts';
import { goTo, revisionRange } from '../state/view.ts';
import { ValueDifference } from '../value/difference.tsx';
import { InlineValue } from '../value/summary.tsx';

const initialRows = 50;
const rowsPerPage = 200;
const freshMs = 2_500;

export function ChangeHistory({
  store,
  path,
}: {
  readonly store: Store;
  readonly path: string;
}): JSX.Element | null {
  const [rowCount, setRowCount] = useState(initialRows);
  store.subscribe();
  const feed = store.feed(path);
  const { at } = revisionRange();
  const isKey = path !== '' && !path.endsWith('/');
  const { entries, isComplete, compacted, fault, head } = feed;
  if (fault && entries.length === 0)
    return <p class="hint">Could not load the history: {fault.message}</p>;
  if (entries.length === 0)
    return head > 0 && isComplete && isKey ? <p class="hint">No history.</p> : null;
  const current = isKey ? entries.findLast(({ revision }) => revision <= (at ?? revision)) : null;
  const showMore = () => {
    setRowCount(rowCount + rowsPerPage);
    if (entries.length < rowCount + rowsPerPage) void feed.loadOlder();
  };
  return (
    <section class="life">
      <h2>{isKey ? 'History' : 'Recent changes'}</h2>
      <ol class="feed">
        {entries
          .slice(-rowCount)
          .reverse()
          .map((entry) => (
            <EntryRow
              key={entry.revision}
              store={store}
              path={path}
              entry={entry}
              isKey={isKey}
              isCurrent={entry === current}
            />
          ))}
      </ol>
      {(entries.length > rowCount || !isComplete) && (
        <button type="button" class="plain" onClick={showMore}>
          Show older changes
        </button>
      )}
      {isComplete && compacted > 0 && entries.length <= rowCount && (
        <p class="hint">History before revision {count(compacted)} has been compacted.</p>
      )}
    </section>
  );
}

interface EntryProps {
  readonly store: Store;
  readonly path: string;
  readonly entry: HistoryEntry;
  readonly isKey: boolean;
  readonly isCurrent: boolean;
}

function EntryRow({ store, path, entry, isKey, isCurrent }: EntryProps): JSX.Element | null {
  const { revision, events, timeMs, who } = entry;
  const [first] = events;
  if (!first) return null;
  const isMany = events.length > 1;
  const { at, to } = revisionRange();
  const folder = sharedFolder(events);
  const narrowest = folder.length > path.length && store.mayRead(folder) ? folder : path;
  const open = () => {
    // The keys that a revision changed are those that differ from the revision before it.
    // Their own folder opens, so that a revert leaves the keys of other writers alone.
    if (isMany && !isKey)
      goTo({ at: revision - 1, to: revision < store.head ? revision : null }, narrowest);
    else goTo({ at: revision === at ? null : revision, to }, isKey ? undefined : first.name);
  };
  const isFresh = timeMs !== null && Date.now() - timeMs < freshMs;
  return (
    <li>
      <button
        type="button"
        class={`moment ${isCurrent ? 'is-current' : ''} ${isKey ? 'is-key' : ''}`}
        aria-current={isCurrent}
        onClick={open}
      >
        <span class="moment-revision">rev {count(revision)}</span>
        {!isKey && (
          <span class="moment-name">
            <bdi>{displayName(isMany ? `${folder}…` : first.name)}</bdi>
          </span>
        )}
        <span class="moment-text">
          {isMany && !isKey ? (
            `${pluralize(events.length, 'key')} changed`
          ) : (
            <EventSummary store={store} event={first} revision={revision} />
          )}
        </span>
        <span class="moment-who">{who && `by ${displayActor(who)}`}</span>
        <span class="moment-time" title={timeMs === null ? '' : formatTimestamp(timeMs)}>
          {timeMs !== null && <Ago ms={timeMs} />}
        </span>
        {isFresh && <Glow at={timeMs} />}
      </button>
    </li>
  );
}

/** Returns a label such as "ann", "token shop" or "lease expiry". */
export function displayActor(who: string): string {
  if (who === 'lease') return 'lease expiry';
  const [kind = '', name] = who.split(/:(.*)/s);
  if (name === undefined) return kind;
  return kind === 'user' ? name : `${kind} ${name}`;
}

function sharedFolder(events: readonly KeyEvent[]): string {
  let shared = events[0]?.name ?? '';
  for (const { name } of events) while (!name.startsWith(shared)) shared = shared.slice(0, -1);
  return shared.slice(0, shared.lastIndexOf('/') + 1);
}

interface EventSummaryProps {
  readonly store: Store;
  readonly event: KeyEvent;
  readonly revision: number;
}

export function EventSummary({ store, event, revision }: EventSummaryProps): JSX.Element | null {
  const { name, isPut, isNew } = event;
  if (!isPut) return <span class="is-deleted">deleted</span>;
  const now = store.values.at(name, revision);
  if (isNew)
    return (
      <>
        <span class="is-created">created</span> {now && <InlineValue value={now} />}
      </>
    );
  const before = revision > store.all.compacted ? store.values.at(name, revision - 1) : null;
  if (!now || before === undefined) return null;
  if (before === null) return <InlineValue value={now} />;
  return <ValueDifference from={before} to={now} />;
}
