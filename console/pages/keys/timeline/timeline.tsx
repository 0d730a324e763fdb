/** The revision timeline below the keys. Dragging along it shows the store at that revision. */

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { displayName } from '../../../core/names.ts';
import { route } from '../../../core/route.ts';
import { lostSinceMs } from '../../../core/service.ts';
import { Ago } from '../../../shared/ago.tsx';
import { clockTime, count, formatTimestamp, pluralize } from '../../../shared/text.ts';
import { useSize } from '../../../shared/virtual-list.tsx';
import { displayActor, EventSummary } from '../detail/change-history.tsx';
import type { HistoryEntry } from '../state/feed.ts';
import type { Store } from '../state/store.ts';
import { goTo, revisionRange } from '../state/view.ts';
import { ticksOf } from './ticks.ts';

/** Pixels from one bar to the next. */
const pitchMin = 4;
const pitchMax = 16;
const heightPx = 44;
const widthMin = 480;

/** Moves to the previous or next change of the selected key or folder. */
export async function jump(store: Store, step: -1 | 1): Promise<void> {
  const feed = store.feed(route.peek().path);
  const nextIndex = () =>
    feed.entries.findLastIndex(({ revision }) => revision <= (revisionRange().at ?? store.head)) +
    step;
  if (nextIndex() < 0) {
    const start = route.peek();
    await feed.loadOlder();
    if (route.peek() !== start) return;
  }
  const [{ entries }, { to }] = [feed, revisionRange()];
  const next = entries[nextIndex()];
  if (next) goTo({ at: next === entries.at(-1) ? null : next.revision, to });
  else if (step > 0) goTo({ at: null, to: null });
}

interface TimelineProps {
  readonly store: Store;
  readonly at: number | null;
  readonly to: number | null;
}

export function Timeline({ store, at, to }: TimelineProps): JSX.Element {
  const [ref, width] = useSize<HTMLDivElement>();
  const [hovered, setHovered] = useState<HistoryEntry | null>(null);
  store.subscribe();
  const { path } = route.value;
  const { all } = store;
  const { first } = all;
  const head = Math.max(all.head, store.head, first);
  // Older history loads when the user moves past the oldest loaded revision.
  useEffect(() => {
    if (at !== null && at <= first && !all.isComplete) void all.loadOlder();
  }, [at, first, all]);
  const length = Math.max(1, head - first);
  const revisionsPerBar = Math.max(1, Math.ceil((length * pitchMin) / Math.max(1, width)));
  const scale: Scale = {
    first,
    revisionsPerBar,
    pitch: (width * revisionsPerBar) / length,
    height: heightPx,
  };
  const maxWidth = `${Math.max(widthMin, length * pitchMax)}px`;
  // Without any changes, the only position is the right end.
  const x = (revision: number) =>
    (head === first ? 1 : Math.min(1, Math.max(0, (revision - first) / length))) * width;
  const currentRevision = at ?? head;
  const isPicked = path !== '' && path !== store.scope.folder && store.mayRead(path);
  const feed = isPicked ? store.feed(path) : null;
  const picked = feed?.entries.filter(({ revision }) => revision > first) ?? [];
  const isKey = isPicked && !path.endsWith('/');
  const shown = all.entries.findLast(({ revision }) => revision <= currentRevision);
  return (
    <section class="line" aria-label="Revisions">
      <div class="line-bar">
        <button
          type="button"
          class="plain"
          title="Previous change ([)"
          aria-label="Previous change"
          onClick={() => jump(store, -1)}
        >
          ←
        </button>
        <button
          type="button"
          class="plain"
          title="Next change (])"
          aria-label="Next change"
          disabled={at === null}
          onClick={() => jump(store, 1)}
        >
          →
        </button>
        <TimelinePosition store={store} at={at} to={to} head={head} shown={shown} />
        <span class="line-about">
          {hovered ? (
            <HoveredRevision store={store} entry={hovered} />
          ) : (
            feed &&
            (feed.isComplete || feed.entries.length > 0) && (
              <>
                {feed.isComplete ? '' : 'more than '}
                {pluralize(feed.entries.length, 'change')} to{' '}
                <bdi class="mono">{displayName(path)}</bdi>
              </>
            )
          )}
        </span>
      </div>
      <div class="line-track" ref={ref} style={{ maxWidth }}>
        <svg width={width} height={heightPx} aria-hidden="true">
          <path class="bars" d={barsOf(all.entries, scale)} />
          <path class="bars is-picked" d={barsOf(picked, scale)} />
          {isKey && picked.length > 0 && (
            <>
              <line class="track" x1={x(picked[0]?.revision ?? first)} x2={width} y1="6" y2="6" />
              {picked.map(({ revision }) => (
                <circle class="dot" key={revision} cx={x(revision)} cy="6" r="3" />
              ))}
            </>
          )}
          {at !== null && (
            <>
              <rect
                class="between"
                x={x(currentRevision)}
                width={x(to ?? head) - x(currentRevision)}
                height={heightPx}
              />
              <rect
                class="later"
                x={x(to ?? head)}
                width={width - x(to ?? head)}
                height={heightPx}
              />
            </>
          )}
          <path
            class="here"
            d={`M${Math.min(width - 1, Math.max(1, x(currentRevision)))} 0V${heightPx}`}
          />
        </svg>
        <input
          type="range"
          min={first}
          max={head}
          value={currentRevision}
          aria-label="Revision"
          aria-valuetext={at === null ? 'now' : `revision ${at}`}
          onPointerLeave={() => setHovered(null)}
          onPointerMove={({ offsetX }) => {
            const revision = first + (offsetX / width) * length;
            setHovered(all.entries.find((entry) => entry.revision >= revision) ?? null);
          }}
          onInput={(event) => {
            const next = Number(event.currentTarget.value);
            goTo({ at: next >= head ? null : next, to });
          }}
        />
        {at !== null && (
          <input
            type="range"
            class="other-end"
            min={first}
            max={head}
            value={to ?? head}
            aria-label="Compare with revision"
            aria-valuetext={to === null ? 'now' : `revision ${to}`}
            title="Drag to compare with another revision"
            onInput={(event) => {
              const next = Math.max(at + 1, Number(event.currentTarget.value));
              goTo({ at, to: next >= head ? null : next });
            }}
          />
        )}
      </div>
      <div class="line-ends" style={{ maxWidth }}>
        <span>{startLabel(store)}</span>
        {ticksOf(all.entries, x, width).map(({ left, label }) => (
          <span key={left} class="line-time" style={{ left: `${left - 1}px` }}>
            {label}
          </span>
        ))}
        <span>now</span>
      </div>
    </section>
  );
}

function startLabel({ all }: Store): string {
  const [oldest] = all.entries;
  if (!oldest) return all.isComplete && all.compacted <= 1 ? 'start' : '';
  return oldest.timeMs === null ? `revision ${count(oldest.revision)}` : clockTime(oldest.timeMs);
}

interface TimelinePositionProps extends TimelineProps {
  readonly head: number;
  readonly shown: HistoryEntry | undefined;
}

function TimelinePosition({ store, at, to, head, shown }: TimelinePositionProps): JSX.Element {
  if (at === null && head === 0) return <span class="soft">Connecting…</span>;
  if (at === null)
    return (
      <span class={store.isLive.value ? 'is-live' : ''}>
        {lostSinceMs.value === null ? 'Live at' : 'Disconnected at'} revision <b>{count(head)}</b>
      </span>
    );
  return (
    <>
      <span class="line-past">
        Viewing revision <b>{count(at)}</b>
        <span class="far">
          {shown?.timeMs && `, ${formatTimestamp(shown.timeMs)}`}, compared with{' '}
          {to === null ? 'now' : <b>revision {count(to)}</b>}
        </span>
      </span>
      <button type="button" class="framed" onClick={() => goTo({ at: null, to: null })}>
        Back to now <kbd>Esc</kbd>
      </button>
    </>
  );
}

function HoveredRevision({
  store,
  entry,
}: {
  readonly store: Store;
  readonly entry: HistoryEntry;
}): JSX.Element {
  const { revision, events, timeMs, who } = entry;
  const [first] = events;
  return (
    <>
      Revision <b>{count(revision)}</b>
      {timeMs !== null && (
        <>
          , <Ago ms={timeMs} />
        </>
      )}
      {who && ` by ${displayActor(who)}`}{' '}
      <span class="pointed mono">
        {first && <bdi>{displayName(first.name)}</bdi>}{' '}
        {events.length > 1
          ? `and ${pluralize(events.length - 1, 'more key')}`
          : first && <EventSummary store={store} event={first} revision={revision} />}
      </span>
    </>
  );
}

interface Scale {
  /** The revision at the left end. */
  readonly first: number;
  /** The number of revisions per bar. */
  readonly revisionsPerBar: number;
  /** Pixels from one bar to the next. */
  readonly pitch: number;
  readonly height: number;
}

const barMin = 4;
const barMax = 30;

/** Returns an SVG path. A bar's height grows logarithmically with the number of keys that its revisions changed. */
function barsOf(entries: readonly HistoryEntry[], scale: Scale): string {
  const { first, revisionsPerBar, pitch, height } = scale;
  const keys = new Map<number, number>();
  for (const { revision, events } of entries) {
    const bar = Math.floor((revision - first - 1) / revisionsPerBar);
    if (bar >= 0) keys.set(bar, (keys.get(bar) ?? 0) + events.length);
  }
  return [...keys]
    .map(([bar, changed]) => {
      const barHeight = Math.min(barMax, barMin + 5 * Math.log2(1 + changed / revisionsPerBar));
      return `M${((bar + 1) * pitch - 1).toFixed(1)} ${height}v-${barHeight.toFixed(1)}`;
    })
    .join('');
}
