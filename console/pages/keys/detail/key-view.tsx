/** Shows a key's current value, or a past value next to the current one. */

import type { JSX } from 'preact';
import { useContext, useMemo, useState } from 'preact/hooks';
import { currentView } from '../../../core/route.ts';
import { formatOf } from '../../../formats/format.ts';
import { useBusy } from '../../../shared/busy.ts';
import { confirmAction } from '../../../shared/confirm.tsx';
import { Glow } from '../../../shared/glow.tsx';
import { count, size } from '../../../shared/text.ts';
import { notify, notifyError } from '../../../shared/toasts.tsx';
import {
  draftOf,
  edit,
  hasUnsavedNewKey,
  openNewKey,
  setNewKey,
  type Template,
} from '../edit/drafts.ts';
import { Editor } from '../edit/editor.tsx';
import { stage, stagedIn } from '../edit/staged.ts';
import { companionOf, isSameMetadata } from '../state/metadata.ts';
import type { Store } from '../state/store.ts';
import { goTo, revisionRange } from '../state/view.ts';
import { type Item, isSameValue, itemOf } from '../state/wire.ts';
import { isJson } from '../text/json.ts';
import { decodeValue, editableText, Revealed } from '../value/decode.ts';
import { ValueDifference } from '../value/difference.tsx';
import { TextCompare } from '../value/text-compare.tsx';
import { comparedText, Reveal, ValueView } from '../value/value.tsx';
import { recreation, recreationNote } from '../write/expiry.ts';
import { executePlan } from '../write/plan.ts';
import { ChangeHistory } from './change-history.tsx';
import { LeaseTime } from './lease-time.tsx';
import { Title } from './title.tsx';

export function KeyView({
  store,
  name,
}: {
  readonly store: Store;
  readonly name: string;
}): JSX.Element {
  // The pane is mounted anew for each key, so a revealed secret is hidden again when the user leaves.
  const [isRevealed, setRevealed] = useState(false);
  store.subscribe();
  const { at, to } = revisionRange();
  const now = to === null ? store.current(name) : store.values.at(name, to);
  const then = at === null ? now : store.values.at(name, at);
  const draft = draftOf(store, name);
  // `latest` is the revision at which the metadata is read. If it followed `store.head`, each change
  // of any key would read the metadata again.
  const latest = useMemo(
    () => Math.max(store.head, now?.revision ?? 0),
    [store.head > 0, now?.revision, store.changedAt.get(companionOf(name))],
  );
  const metadata = then ? store.metadataAt(then, at ?? latest) : undefined;
  const json = JSON.stringify(metadata ?? null);
  const hasMetadata = json !== 'null';
  const metadataItem = useMemo(() => itemOf(name, new TextEncoder().encode(json), 0), [json]);
  if (then === null && !draft) return <MissingKey store={store} name={name} now={now} />;
  const text = then ? editableText(then) : null;
  const isCurrent =
    then &&
    now &&
    isSameValue(then, now) &&
    isSameMetadata(metadata, store.metadataAt(now, to ?? latest));
  const hasSecrets = [then, now, draft?.seen, hasMetadata && metadataItem].some(
    (item) => item && decodeValue(item).secret !== 'nothing',
  );
  const isHidden = hasSecrets && !isRevealed;
  const mayWrite = store.mayWrite(name) && at === null;
  return (
    <Revealed.Provider value={isRevealed}>
      <Title path={name}>
        {mayWrite && (!draft || isHidden) && (
          <KeyActions
            store={store}
            name={name}
            item={then}
            text={text}
            metadata={metadata}
            isHidden={isHidden}
          />
        )}
      </Title>
      {then && <KeyFacts store={store} item={then} />}
      {hasSecrets && <Reveal isRevealed={isRevealed} onChange={setRevealed} />}
      {draft && !isHidden ? (
        <Editor store={store} name={name} draft={draft} now={now} />
      ) : at !== null && then && now !== undefined && !isCurrent ? (
        <PastValue store={store} then={then} now={now} metadata={metadata} />
      ) : (
        then !== null && (
          <div class="present">
            {at === null && <Glow at={store.changedAt.get(name)} />}
            <ValueView item={then} />
          </div>
        )
      )}
      {hasMetadata && <Metadata item={metadataItem} at={at} />}
      <ChangeHistory store={store} path={name} />
    </Revealed.Provider>
  );
}

interface KeyActionsProps {
  readonly store: Store;
  readonly name: string;
  /** Null if the key exists only as a draft, or undefined while it loads. */
  readonly item: Item | null | undefined;
  /** The value as text, or null if it cannot be edited. */
  readonly text: string | null;
  /** The key's metadata, or undefined while it loads. */
  readonly metadata: unknown;
  /** Whether the value has secrets that the user has not revealed. */
  readonly isHidden: boolean;
}

function KeyActions({ store, name, item, text, metadata, isHidden }: KeyActionsProps): JSX.Element {
  const isEditable = text !== null && !isHidden;
  const [, run] = useBusy();
  return (
    <>
      <button type="button" onClick={() => edit(store)} disabled={!isEditable}>
        Edit <kbd>E</kbd>
      </button>
      <button
        type="button"
        disabled={!isEditable || metadata === undefined}
        onClick={() => void duplicate(store, { name, text: text ?? '', metadata })}
      >
        Duplicate
      </button>
      <button
        type="button"
        class="is-bad"
        disabled={!item}
        onClick={() => item && run(() => remove(store, item))}
      >
        Delete
      </button>
      {item && stagedIn(store).length > 0 && (
        <button type="button" onClick={() => stage(store, { name, before: item, after: null })}>
          Stage deletion
        </button>
      )}
    </>
  );
}

async function duplicate(store: Store, template: Template): Promise<void> {
  const detail = 'You have started another new key, which has not been created yet.';
  if (
    hasUnsavedNewKey(store) &&
    !(await confirmAction({ action: 'Discard the other key', detail }))
  )
    return;
  setNewKey(store, null);
  openNewKey(store, template);
}

const remove = (store: Store, item: Item): Promise<boolean> => {
  const mutations = [{ name: item.name, before: item, after: null }];
  return executePlan(store.tenant, { title: 'Delete', done: 'Deleted', mutations });
};

function KeyFacts({ store, item }: { readonly store: Store; readonly item: Item }): JSX.Element {
  const { revision, createRevision, version, lease } = item;
  const text = editableText(item);
  const format = formatName(item);
  const copy = (text: string) =>
    navigator.clipboard.writeText(text).then(
      () => notify({ text: 'Copied.' }),
      (error) => notifyError(error, 'Could not copy the value'),
    );
  return (
    <p class="facts">
      <span>revision {count(revision)}</span>
      <span>
        {version === 1
          ? 'written once'
          : `written ${count(version)} times, created at revision ${count(createRevision)}`}
      </span>
      <span>{size(item.size)}</span>
      {format && <span>{format}</span>}
      {lease && <LeaseTime tenant={store.tenant} id={lease} expiresAt={item.expiresAt} />}
      {!store.mayWrite(item.name) && <span>read only</span>}
      {text && (
        <button type="button" class="plain" onClick={() => void copy(text)}>
          Copy value{' '}
        </button>
      )}
    </p>
  );
}

function Metadata({ item, at }: { readonly item: Item; readonly at: number | null }): JSX.Element {
  return (
    <section class="life" aria-label="Metadata">
      <h2>Metadata{at !== null && ` at revision ${count(at)}`}</h2>
      <ValueView item={item} />
    </section>
  );
}

function formatName(item: Item): string | null {
  const format = formatOf(item);
  if (format.type === 'kubernetes') return `${format.kind} (${format.apiVersion})`;
  if (format.type === 'text') return isJson(format.text) ? 'JSON' : null;
  return format.type === 'bytes' ? 'binary' : format.type;
}

interface PastValueProps {
  readonly store: Store;
  readonly then: Item;
  readonly now: Item | null;
  /** The metadata of `then`, or undefined while it loads. */
  readonly metadata: unknown;
}

/** Shows a past value next to a later one, with a button that restores it. */
function PastValue({ store, then, now, metadata }: PastValueProps): JSX.Element {
  const { at, to } = revisionRange();
  const [isBusy, run] = useBusy();
  const restore = async () => {
    const origin = currentView();
    const mutations = [
      now
        ? { name: then.name, before: now, after: then.bytes, metadata }
        : recreation(then, then.bytes, metadata),
    ];
    const done = `Restored the value from revision ${count(at ?? 0)}`;
    const isDone = await executePlan(store.tenant, { title: 'Restore', done, mutations });
    if (isDone && !origin.aborted) goTo({ at: null, to: null });
  };
  const isRevealed = useContext(Revealed);
  const [left, right] = useMemo(
    () => [then, now].map((item) => item && comparedText(item, isRevealed)),
    [decodeValue(then), now && decodeValue(now), isRevealed],
  );
  // The comparison cannot show a change to a masked field.
  const isMasked = !isRevealed && decodeValue(then).secret !== 'nothing';
  return (
    <>
      {now && isMasked && (
        <p class="value-change mono">
          <ValueDifference from={then} to={now} />
        </p>
      )}
      {now && typeof left === 'string' && typeof right === 'string' ? (
        <TextCompare
          left={left}
          right={right}
          names={[
            `Old value (revision ${count(then.revision)})`,
            `${to === null ? 'Current' : 'New'} value (revision ${count(now.revision)})`,
          ]}
        />
      ) : (
        <ValueView item={then} />
      )}
      {store.mayWrite(then.name) && to === null && (
        <div class="after">
          <button
            type="button"
            class="is-main"
            disabled={isBusy || metadata === undefined}
            onClick={() => run(restore)}
          >
            {now ? 'Restore the old value' : 'Restore this key'}
          </button>
          <span>
            {now
              ? `Overwrites the current value and metadata, and keeps the current expiry. If someone else changes the key in the meantime, nothing is written.`
              : `This key was deleted later. ${recreationNote(then)}`}
          </span>
        </div>
      )}
    </>
  );
}

interface MissingKeyProps {
  readonly store: Store;
  readonly name: string;
  readonly now: Item | null | undefined;
}

function MissingKey({ store, name, now }: MissingKeyProps): JSX.Element {
  const { at } = revisionRange();
  store.subscribe();
  const last = store.feed(name).entries.at(-1);
  const isDeleted = at === null && last?.events[0]?.isPut === false;
  return (
    <>
      <Title path={name} />
      <p class="facts">
        {at !== null && now
          ? `This key did not exist at revision ${count(at)}.`
          : isDeleted
            ? `Deleted at revision ${count(last.revision)}.`
            : 'This key does not exist.'}
      </p>
      {isDeleted && (
        <div class="after">
          <button type="button" onClick={() => goTo({ at: last.revision - 1, to: null })}>
            View its last value
          </button>
        </div>
      )}
      <ChangeHistory store={store} path={name} />
    </>
  );
}
