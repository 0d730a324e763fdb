/** A key with its value now, or its value then beside that of now. */
import type { JSX } from 'preact';
import { Glow } from '../../shared/glow.tsx';
import { tell, tellFault } from '../../shared/notes.tsx';

import { count, size } from '../../shared/text.ts';
import { draftOf, edit } from './drafts.ts';
import { Editor } from './editor.tsx';
import { isJson, pretty } from './json.ts';
import { LeaseTime } from './lease-time.tsx';
import { Life } from './life.tsx';
import { carryOut } from './plan.ts';
import { hasStaged, stage } from './staged.tsx';
import type { Store } from './store.ts';
import { TextCompare } from './text-compare.tsx';
import { Title } from './title.tsx';
import { ValueView } from './value.tsx';
import { goTo, span, task } from './view.ts';
import { type Item, isSameValue } from './wire.ts';

export function KeyView({
  store,
  name,
}: {
  readonly store: Store;
  readonly name: string;
}): JSX.Element {
  store.look();
  const { at, to } = span();
  const now = to === null ? store.current(name) : store.values.at(name, to);
  const then = at === null ? now : store.values.at(name, at);
  const draft = draftOf(store, name);
  if (then === null) return <Absent store={store} name={name} now={now} />;
  const { text = null } = then ?? {};
  const mayWrite = store.mayWrite(name) && at === null;
  return (
    <>
      <Title path={name}>
        {mayWrite && !draft && (
          <>
            <button type="button" onClick={() => edit(store)} disabled={text === null}>
              Edit <kbd>E</kbd>
            </button>
            <button
              type="button"
              disabled={text === null}
              onClick={() => (task.value = { kind: 'new', name, text: text ?? '' })}
            >
              Duplicate
            </button>
            <button type="button" disabled={!then} onClick={() => then && void remove(store, then)}>
              Delete
            </button>
            {then && hasStaged(store) && (
              <button
                type="button"
                onClick={() => stage(store, { name, before: then, after: null })}
              >
                Stage deletion
              </button>
            )}
          </>
        )}
      </Title>
      {then && <Facts store={store} item={then} />}
      {draft ? (
        <Editor store={store} name={name} draft={draft} now={now} />
      ) : at !== null && then && now !== undefined && !(now && isSameValue(then, now)) ? (
        <Then store={store} then={then} now={now} />
      ) : (
        <div class="present">
          {at === null && <Glow at={store.glow.get(name)} />}
          <ValueView item={then} />
        </div>
      )}
      <Life store={store} path={name} />
    </>
  );
}

const remove = (store: Store, item: Item): Promise<boolean> => {
  const wishes = [{ name: item.name, before: item, after: null }];
  return carryOut(store.tenant, { title: 'Delete', done: 'Deleted', wishes });
};

function Facts({ store, item }: { readonly store: Store; readonly item: Item }): JSX.Element {
  const { revision, createRevision, version, text, lease } = item;
  const copy = (text: string) =>
    navigator.clipboard.writeText(text).then(
      () => tell({ text: 'Copied.' }),
      (error) => tellFault(error, 'Could not copy the value'),
    );
  return (
    <p class="facts">
      <span>revision {count(revision)}</span>
      <span>
        {version === 1
          ? 'written once'
          : `written ${count(version)} times since revision ${count(createRevision)}`}
      </span>
      <span>{size(item.size)}</span>
      {text !== null && isJson(text) && <span>JSON</span>}
      {text === null && <span>binary</span>}
      {lease && <LeaseTime tenant={store.tenant} id={lease} />}
      {!store.mayWrite(item.name) && <span>read only</span>}
      {text && (
        <button type="button" class="plain" onClick={() => void copy(text)}>
          Copy value{' '}
        </button>
      )}
    </p>
  );
}

interface ThenProps {
  readonly store: Store;
  readonly then: Item;
  readonly now: Item | null;
}

/** A value of the past beside a later one, and the way back. */
function Then({ store, then, now }: ThenProps): JSX.Element {
  const { at, to } = span();
  const putBack = async () => {
    const wishes = [{ name: then.name, before: now, after: then.bytes }];
    const done = `Restored the value from revision ${count(at ?? 0)}`;
    if (await carryOut(store.tenant, { title: 'Restore', done, wishes }))
      goTo({ at: null, to: null });
  };
  const isText = then.text !== null && now !== null && now.text !== null;
  return (
    <>
      {isText && then.text !== null && now.text !== null ? (
        <TextCompare
          left={pretty(then.text, 0)}
          right={pretty(now.text, 0)}
          names={[
            `Before, revision ${count(then.revision)}`,
            `${to === null ? 'Now' : 'After'}, revision ${count(now.revision)}`,
          ]}
        />
      ) : (
        <ValueView item={then} />
      )}
      {store.mayWrite(then.name) && to === null && (
        <div class="after">
          <button type="button" class="is-main" onClick={() => void putBack()}>
            {now ? 'Restore the old value' : 'Restore this key'}
          </button>
          <span>
            {now
              ? `Overwrites the current value. If someone else changes the key in the meantime, nothing is written.`
              : 'This key was deleted later.'}
          </span>
        </div>
      )}
    </>
  );
}

interface AbsentProps {
  readonly store: Store;
  readonly name: string;
  readonly now: Item | null | undefined;
}

function Absent({ store, name, now }: AbsentProps): JSX.Element {
  const { at } = span();
  const deleted = store.feed(name).moments.findLast(({ events }) => !events[0]?.isPut);
  const isGone = at === null && deleted !== undefined;
  return (
    <>
      <Title path={name} />
      <p class="facts">
        {at !== null && now
          ? `This key did not exist at revision ${count(at)}.`
          : isGone
            ? `Deleted at revision ${count(deleted.revision)}.`
            : 'This key does not exist.'}
      </p>
      {isGone && (
        <div class="after">
          <button type="button" onClick={() => goTo({ at: deleted.revision - 1, to: null })}>
            View its last value
          </button>
        </div>
      )}
      <Life store={store} path={name} />
    </>
  );
}
