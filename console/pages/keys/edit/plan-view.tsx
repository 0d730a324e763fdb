/** Previews a plan: the effect of each change, and the number of transactions. */
import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { displayName } from '../../../core/names.ts';
import { isCurrentPage } from '../../../core/route.ts';
import { count, pluralize } from '../../../shared/text.ts';
import type { Store } from '../state/store.ts';
import { select, task } from '../state/view.ts';
import { type Item, itemOf } from '../state/wire.ts';
import { decodeValue, Revealed } from '../value/decode.ts';
import { ValueDifference } from '../value/difference.tsx';
import { InlineValue } from '../value/summary.tsx';
import { Reveal } from '../value/value.tsx';
import { writeLabel } from '../write/button-labels.ts';
import { executePlan, type Plan } from '../write/plan.ts';
import { type Mutation, stepsOf } from '../write/steps.ts';
import { unstage } from './staged.tsx';

/** The maximum number of changes that the preview lists. */
const shownMax = 500;

export function PlanView({
  store,
  plan,
}: {
  readonly store: Store;
  readonly plan: Plan;
}): JSX.Element {
  const [excluded, setExcluded] = useState<ReadonlySet<Mutation>>(new Set());
  const [isBusy, setBusy] = useState(false);
  const [written, setWritten] = useState(0);
  const [isRevealed, setRevealed] = useState(false);
  const rows = useMemo(
    () =>
      plan.mutations.slice(0, shownMax).map((mutation) => ({
        mutation,
        after: mutation.after && itemOf(mutation.name, mutation.after, 0),
      })),
    [plan],
  );
  const hasSecrets = rows.some(
    ({ mutation, after }) =>
      after &&
      [mutation.before, after].some((item) => item && decodeValue(item).secret !== 'nothing'),
  );
  const mutations = useMemo(
    () => plan.mutations.filter((mutation) => !excluded.has(mutation)),
    [plan, excluded],
  );
  const steps = useMemo(() => stepsOf({ ...plan, mutations }).length, [plan, mutations]);
  const progress = steps > 1 ? ` ${count(written)} of ${count(mutations.length)}` : '';
  const run = async () => {
    setBusy(true);
    const isDone = await executePlan(store.tenant, { ...plan, mutations }, setWritten);
    setWritten(0);
    setBusy(false);
    if (!isDone) return;
    unstage(store, plan.mutations);
    if (!isCurrentPage(store.tenant, 'keys')) return;
    task.value = null;
    if (plan.target) select(plan.target);
  };
  const discard = () => {
    unstage(store, plan.mutations);
    task.value = null;
  };
  const toggle = (mutation: Mutation) => {
    const next = new Set(excluded);
    if (!next.delete(mutation)) next.add(mutation);
    setExcluded(next);
  };
  return (
    <section class="plan">
      <header class="title">
        <h1>{plan.title}</h1>
      </header>
      {plan.mutations.length === 0 ? (
        <p class="hint">There is nothing to change.</p>
      ) : (
        <p class="lead">
          {steps <= 1
            ? 'These changes are written in one transaction. If someone else changes any of these keys in the meantime, nothing is written.'
            : `These changes are written in ${count(steps)} transactions. If someone else changes one of these keys in the meantime, the remaining transactions are skipped.`}
        </p>
      )}
      {plan.notes?.map((note) => (
        <p key={note} class="lead">
          {note}
        </p>
      ))}
      <div class="after">
        <button
          type="button"
          class="is-main"
          disabled={isBusy || mutations.length === 0}
          onClick={() => void run()}
        >
          {isBusy ? `Writing…${progress}` : writeLabel(mutations)}
        </button>
        <button type="button" disabled={isBusy} onClick={() => (task.value = null)}>
          Back
        </button>
        <button type="button" disabled={isBusy} onClick={discard}>
          Discard
        </button>
      </div>
      {hasSecrets && <Reveal isRevealed={isRevealed} onChange={setRevealed} />}
      <ul class="feed">
        {rows.map(({ mutation, after }) => (
          <li key={mutation.name}>
            <label class={`moment is-wish ${excluded.has(mutation) ? 'is-left' : ''}`}>
              <input
                type="checkbox"
                checked={!excluded.has(mutation)}
                onInput={() => toggle(mutation)}
              />
              <span class="moment-name">
                <bdi>
                  {displayName(mutation.name)}
                  {mutation.attributes && ` (${mutation.attributes.note})`}
                  {after &&
                    mutation.companion &&
                    (mutation.companion.after ? ' (with metadata)' : ' (loses its metadata)')}
                </bdi>
              </span>
              <span class="moment-text">
                <Revealed.Provider value={isRevealed}>
                  <MutationText before={mutation.before} after={after} />
                </Revealed.Provider>
              </span>
            </label>
          </li>
        ))}
      </ul>
      {plan.mutations.length > shownMax && (
        <p class="hint">and {pluralize(plan.mutations.length - shownMax, 'more key')}</p>
      )}
    </section>
  );
}

function MutationText({
  before,
  after,
}: Readonly<Record<'before' | 'after', Item | null>>): JSX.Element {
  if (after === null) return <span class="is-deleted">will be deleted</span>;
  if (before) return <ValueDifference from={before} to={after} />;
  return (
    <>
      <span class="is-created">will be created:</span> <InlineValue value={after} />
    </>
  );
}
