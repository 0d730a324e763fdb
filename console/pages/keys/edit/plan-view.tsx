/** Previews a plan: the effect of each change, and the number of transactions. */
import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { displayName } from '../../../core/names.ts';
import { useBusy } from '../../../shared/busy.ts';
import { count, pluralize } from '../../../shared/text.ts';
import type { Store } from '../state/store.ts';
import { closeTask, select, task } from '../state/view.ts';
import { type Item, itemOf } from '../state/wire.ts';
import { decodeValue, Revealed } from '../value/decode.ts';
import { ValueDifference } from '../value/difference.tsx';
import { InlineValue } from '../value/summary.tsx';
import { Reveal } from '../value/value.tsx';
import { writeLabel } from '../write/button-labels.ts';
import { attributesNote } from '../write/expiry.ts';
import { executePlan, type Plan } from '../write/plan.ts';
import { type Mutation, stepsOf } from '../write/steps.ts';

/** The maximum number of changes that the preview lists. */
const shownMax = 500;

interface PlanViewProps {
  readonly store: Store;
  readonly plan: Plan;
  readonly onBack: () => void;
  /** Called with the changes that the user has written or discarded. */
  readonly onSettled?: (mutations: readonly Mutation[]) => void;
}

/** The changes with the same value are ticked and unticked together. */
const choiceOf = ({ name, move }: Mutation): string => move?.chain ?? name;

/** A moved key has one row, at its new name. */
function listedOf({ mutations }: Plan): Mutation[] {
  const sources = new Set(mutations.flatMap(({ move, after }) => (after && move?.from) ?? []));
  return mutations.filter(({ name, after }) => after || !sources.has(name));
}

export function PlanView({ store, plan, onBack, onSettled }: PlanViewProps): JSX.Element {
  const [excluded, setExcluded] = useState<ReadonlySet<string>>(new Set());
  const [isBusy, run] = useBusy();
  const [isRevealed, setRevealed] = useState(false);
  const listed = useMemo(() => listedOf(plan), [plan]);
  const rows = useMemo(
    () =>
      listed.slice(0, shownMax).map((mutation) => ({
        mutation,
        after: mutation.after && itemOf(mutation.name, mutation.after, 0),
        note: attributesNote(mutation),
      })),
    [listed],
  );
  const hasSecrets = rows.some(
    ({ mutation, after }) =>
      after &&
      [mutation.before, after].some((item) => item && decodeValue(item).secret !== 'nothing'),
  );
  const mutations = useMemo(
    () => plan.mutations.filter((mutation) => !excluded.has(choiceOf(mutation))),
    [plan, excluded],
  );
  const steps = useMemo(() => stepsOf({ ...plan, mutations }).length, [plan, mutations]);
  const write = async () => {
    const started = task.peek();
    if (!(await executePlan(store.tenant, { ...plan, mutations }))) return;
    onSettled?.(mutations);
    if (task.peek() !== started) return;
    if (plan.target) select(plan.target);
    else closeTask();
  };
  const discard = () => {
    onSettled?.(plan.mutations);
    closeTask();
  };
  const toggle = (mutation: Mutation) => {
    const next = new Set(excluded);
    if (!next.delete(choiceOf(mutation))) next.add(choiceOf(mutation));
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
          onClick={() => run(write)}
        >
          {isBusy ? 'Writing…' : writeLabel(mutations)}
        </button>
        <button type="button" disabled={isBusy} onClick={onBack}>
          Back
        </button>
        <button type="button" disabled={isBusy} onClick={discard}>
          Discard
        </button>
      </div>
      {hasSecrets && <Reveal isRevealed={isRevealed} onChange={setRevealed} />}
      <ul class="feed">
        {rows.map(({ mutation, after, note }) => (
          <li key={mutation.name}>
            <label class={`moment is-wish ${excluded.has(choiceOf(mutation)) ? 'is-left' : ''}`}>
              <input
                type="checkbox"
                disabled={isBusy}
                checked={!excluded.has(choiceOf(mutation))}
                onInput={() => toggle(mutation)}
              />
              <span class="moment-name">
                <bdi>
                  {displayName(mutation.name)}
                  {note && ` (${note})`}
                </bdi>
              </span>
              <span class="moment-text">
                <Revealed.Provider value={isRevealed}>
                  <MutationText mutation={mutation} after={after} />
                </Revealed.Provider>
              </span>
            </label>
          </li>
        ))}
      </ul>
      {listed.length > shownMax && (
        <p class="hint">and {pluralize(listed.length - shownMax, 'more key')}</p>
      )}
    </section>
  );
}

function MutationText(props: {
  readonly mutation: Mutation;
  readonly after: Item | null;
}): JSX.Element {
  const {
    mutation: { before, move },
    after,
  } = props;
  if (after === null) return <span class="is-deleted">will be deleted</span>;
  const moved = move && `moved from ${displayName(move.from)}`;
  if (before)
    return (
      <>
        {moved && <span class="is-deleted">will be overwritten, {moved}: </span>}
        <ValueDifference from={before} to={after} />
      </>
    );
  return (
    <>
      <span class="is-created">will be {moved ?? 'created'}:</span> <InlineValue value={after} />
    </>
  );
}
