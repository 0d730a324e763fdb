/** The keys of a folder that differ between two revisions, and what a revert would do to them. */

import type { JSX } from 'preact';
import { displayName, isBelow } from '../../../core/names.ts';
import { currentView } from '../../../core/route.ts';
import { useBusy } from '../../../shared/busy.ts';
import { useQuery } from '../../../shared/query.tsx';
import { count, pluralize } from '../../../shared/text.ts';
import { type ChangeKind, changedKeys, compare } from '../state/compare.ts';
import type { Store } from '../state/store.ts';
import { goTo, periodOf, revisionRange, select } from '../state/view.ts';
import { ValueDifference } from '../value/difference.tsx';
import { revertLabel } from '../write/button-labels.ts';
import { dryRun, type Effects, effectsOf, revert, type Target } from '../write/revert.ts';

const shownMax = 200;
/** A lease can end without any change to the keys, so the preview of a revert is repeated. */
const previewEveryMs = 3_000;
/** Dragging along the timeline passes many revisions, which need no preview. */
const settleMs = 150;

/** Returns the effects of a revert, or null while they load or if `target` is null. */
function useEffects(target: Target | null) {
  const { data, fault } = useQuery(
    async (signal) => {
      await new Promise((resolve) => setTimeout(resolve, settleMs));
      if (!target || signal.aborted) return null;
      const startMs = performance.now();
      return { ...effectsOf(await dryRun(target, signal)), tookMs: performance.now() - startMs };
    },
    [target === null],
    previewEveryMs,
    // A dry run reads the whole folder, and should take a small share of the tenant's time.
    (effects) => Math.max(1, (effects?.tookMs ?? 0) / 100),
  );
  return target ? { effects: data, fault } : { effects: null, fault: null };
}

export function ChangedKeys({
  store,
  path,
}: {
  readonly store: Store;
  readonly path: string;
}): JSX.Element {
  store.subscribe();
  const { at: from, to } = revisionRange();
  const at = from ?? store.head;
  const { marks, isComplete } = compare(store, at, to);
  const changed = [...marks.keys()].filter((name) => isBelow(path, name));
  const period = periodOf(at, to);
  const mayWrite = store.mayWrite(path);
  // A revert would also undo the changes after `to`, which this list does not show.
  const hasLaterChanges =
    to !== null &&
    [...changedKeys(store.all.entries, to, null).keys()].some((name) => isBelow(path, name));
  const target = { tenant: store.tenant, path: path || store.scope.prefix, at };
  const { effects, fault } = useEffects(mayWrite && !hasLaterChanges ? target : null);
  const affected = effects ? effects.deleted + effects.restored : 0;
  const canRevert =
    mayWrite && !hasLaterChanges && (changed.length > 0 || !isComplete || affected > 0);
  const rows = (effects ? rowsOf(changed, effects) : changed).slice(0, shownMax);
  const more = Math.max(changed.length, affected) - rows.length;
  const [isBusy, run] = useBusy();
  const revertKeys = async () => {
    const origin = currentView();
    if ((await revert(target)) && !origin.aborted) goTo({ at: null, to: null });
  };
  return (
    <section class="life">
      <h2>
        {!isComplete
          ? `Loading the history before revision ${count(store.all.first)}…`
          : changed.length === 0
            ? `No keys changed ${period}`
            : `${pluralize(changed.length, 'key')} changed ${period}`}
      </h2>
      {canRevert && (
        <div class="after">
          <button type="button" class="is-main" aria-busy={isBusy} onClick={() => run(revertKeys)}>
            {effects && affected > 0 ? revertLabel(effects.deleted, effects.restored) : 'Revert…'}
          </button>
          <span>
            {fault
              ? `Could not preview the revert: ${fault.message}`
              : 'Nothing is written until you confirm.'}
          </span>
        </div>
      )}
      {mayWrite && hasLaterChanges && (
        <div class="after">
          <button type="button" onClick={() => goTo({ at, to: null })}>
            Revert…
          </button>
          <span>A revert also undoes the later changes in this folder, and lists them first.</span>
        </div>
      )}
      <ol class="feed">
        {rows.map((name) => (
          <li key={name}>
            <button type="button" class="moment is-since" onClick={() => select(name)}>
              <span class="moment-name">
                <bdi>{displayName(name)}</bdi>
              </span>
              <span class="moment-text">
                <RowText store={store} name={name} mark={marks.get(name)} effects={effects} />
              </span>
            </button>
          </li>
        ))}
      </ol>
      {more > 0 && <p class="hint">and {pluralize(more, 'more key')}</p>}
    </section>
  );
}

/** A revert also affects a key whose expiry alone has changed. Keys with unknown effects get no row. */
function rowsOf(changed: readonly string[], { listed, isComplete }: Effects): string[] {
  return [...new Set([...listed.keys(), ...(isComplete ? changed : [])])].sort();
}

interface RowTextProps {
  readonly store: Store;
  readonly name: string;
  readonly mark: ChangeKind | undefined;
  /** If present, the row shows what a revert would do, instead of what happened. */
  readonly effects: Effects | null;
}

function RowText({ store, name, mark, effects }: RowTextProps): JSX.Element | null {
  // Subscribes this row to the store: a key's lease and value can load after the first render.
  store.subscribe();
  const { at, to } = revisionRange();
  if (!effects && mark !== 'changed') return <span class={`is-${mark}`}>{mark} later</span>;
  const then = mark === 'created' ? null : store.values.at(name, at ?? store.head);
  const later = effects || to === null ? store.current(name) : store.values.at(name, to);
  if (!effects) return then && later ? <ValueDifference from={then} to={later} /> : null;
  const effect = effects.listed.get(name);
  if (effect === 'delete')
    return (
      <span class="is-deleted">
        will be deleted{then?.lease && ', because its old value has expired'}
      </span>
    );
  if (!effect) {
    if (later?.lease) return <span class="soft">has a lease, so a revert keeps it</span>;
    return then?.lease && !later ? (
      <span class="soft">has expired, so it stays deleted</span>
    ) : null;
  }
  const expiry = then?.lease ? ' with its old expiry' : later?.lease && ' and no longer expire';
  if (mark === 'deleted') return <span class="is-created">will be restored{expiry}</span>;
  return (
    <>
      <span class="soft">will change{expiry}:</span>{' '}
      {then && later && <ValueDifference from={later} to={then} />}
    </>
  );
}
