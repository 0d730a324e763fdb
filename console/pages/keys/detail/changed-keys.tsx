/** The keys of a folder that differ between two revisions, and what a revert would do to them. */

import type { JSX } from 'preact';
import { displayName, isBelow } from '../../../core/names.ts';
import { currentView } from '../../../core/route.ts';
import { useBusy } from '../../../shared/busy.ts';
import { count, pluralize } from '../../../shared/text.ts';
import { type ChangeKind, compare, comparedMax } from '../state/compare.ts';
import type { Store } from '../state/store.ts';
import { goTo, revisionRange, select } from '../state/view.ts';
import { ValueDifference } from '../value/difference.tsx';
import { revertLabel } from '../write/button-labels.ts';
import { revert } from '../write/revert.ts';

const shownMax = 200;

/** Returns the phrase that follows "3 keys changed". `to` is null for the current revision. */
export const periodOf = (at: number, to: number | null): string =>
  to === null ? `since revision ${count(at)}` : `by revision ${count(to)}`;

export function ChangedKeys({
  store,
  path,
}: {
  readonly store: Store;
  readonly path: string;
}): JSX.Element {
  store.subscribe();
  const { at, to } = revisionRange();
  const { marks, isComplete } = compare(store, at ?? store.head, to);
  const changed = [...marks].filter(([name]) => isBelow(path, name));
  const period = periodOf(at ?? store.head, to);
  const canRevert = to === null && (changed.length > 0 || !isComplete) && store.mayWrite(path);
  // Counting needs each key's lease. The confirmation has the counts of a larger revert.
  const counted = canRevert && isComplete && changed.length <= comparedMax ? changed : [];
  const reverted = counted.filter(([name, mark]) => !isSkipped(store, name, mark));
  const deleted = reverted.filter(([, mark]) => mark === 'created').length;
  const [isBusy, run] = useBusy();
  const revertKeys = async () => {
    const origin = currentView();
    const target = { tenant: store.tenant, path: path || store.scope.prefix, at: at ?? store.head };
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
            {reverted.length > 0 ? revertLabel(deleted, reverted.length - deleted) : 'Revert…'}
          </button>
          <span>Nothing is written until you confirm.</span>
        </div>
      )}
      <ol class="feed">
        {changed.slice(0, shownMax).map(([name, mark]) => (
          <li key={name}>
            <button type="button" class="moment is-since" onClick={() => select(name)}>
              <span class="moment-name">
                <bdi>{displayName(name)}</bdi>
              </span>
              <span class="moment-text">
                <ChangedKeyText store={store} name={name} mark={mark} isRevert={canRevert} />
              </span>
            </button>
          </li>
        ))}
      </ol>
      {changed.length > shownMax && (
        <p class="hint">and {pluralize(changed.length - shownMax, 'more key')}</p>
      )}
    </section>
  );
}

/** A revert keeps a key that has a lease, unless the key existed without one at that revision. */
function isSkipped(store: Store, name: string, mark: ChangeKind): boolean {
  if (mark === 'deleted' || !store.current(name)?.lease) return false;
  const { at } = revisionRange();
  return mark === 'created' || Boolean(store.values.at(name, at ?? store.head)?.lease);
}

interface ChangedKeyTextProps {
  readonly store: Store;
  readonly name: string;
  readonly mark: ChangeKind;
  /** Show what a revert would do, instead of what happened. */
  readonly isRevert: boolean;
}

function ChangedKeyText({ store, name, mark, isRevert }: ChangedKeyTextProps): JSX.Element | null {
  // Subscribes this row to the store: a key's lease and value can load after the first render.
  store.subscribe();
  const { at, to } = revisionRange();
  if (isRevert && isSkipped(store, name, mark))
    return <span class="soft">has a lease, so a revert keeps it</span>;
  if (mark !== 'changed') {
    if (!isRevert) return <span class={`is-${mark}`}>{mark} later</span>;
    if (mark === 'created') return <span class="is-deleted">will be deleted</span>;
    if (store.values.at(name, at ?? store.head)?.lease)
      return <span class="soft">will be restored only if its lease still exists</span>;
    return <span class="is-created">will be restored</span>;
  }
  const now = to === null ? store.now.item(name) : null;
  const then = store.values.at(name, at ?? store.head);
  const later = now ? store.values.of(now) : store.values.at(name, to ?? store.head);
  if (!then || !later) return null;
  if (!isRevert) return <ValueDifference from={then} to={later} />;
  return (
    <>
      <span class="soft">will change{then.lease && ' only if its lease still exists'}:</span>{' '}
      <ValueDifference from={later} to={then} />
    </>
  );
}
