/** The Keys page: the key list, the detail pane, and the revision timeline below them. */
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Caller, KeyRange } from '../../core/caller.ts';
import { searchShortcut, useShortcuts } from '../../core/keyboard.ts';
import { folderOf } from '../../core/names.ts';
import type { PageProps } from '../../core/page-props.ts';
import { route } from '../../core/route.ts';
import { isRetryable } from '../../core/service.ts';
import { Waiting } from '../../shared/query.tsx';
import { Detail } from './detail/detail.tsx';
import { edit, openNewKey } from './edit/drafts.ts';
import './keys.css';
import { KeyList } from './list/key-list.tsx';
import { RangePicker } from './list/range-picker.tsx';
import { covers, displayRange, keyScopeOf } from './state/key-scope.ts';
import { Store } from './state/store.ts';
import { closeTask, goTo, query, revisionRange, task } from './state/view.ts';
import { jump, Timeline } from './timeline/timeline.tsx';

export function Keys({ tenant, caller }: PageProps): JSX.Element {
  // A link to a key selects the key range that contains it.
  const [chosen, choose] = useState<KeyRange | null>(() => {
    const { path } = route.peek();
    return caller?.read.find((range) => path !== '' && covers(range, path)) ?? null;
  });
  if (!caller) return <Waiting fault={null} />;
  const { read } = caller;
  const range = chosen ?? (read.length === 1 ? read[0] : null);
  if (read.length === 0)
    return <p class="hint">You do not have permission to read any keys in this tenant.</p>;
  if (!range) return <RangePicker ranges={read} onChosen={choose} />;
  const leave = read.length > 1 ? () => choose(null) : null;
  return (
    <RangeBrowser
      key={displayRange(range)}
      tenant={tenant}
      range={range}
      caller={caller}
      onLeave={leave}
    />
  );
}

interface RangeBrowserProps {
  readonly tenant: string;
  readonly range: KeyRange;
  readonly caller: Caller;
  /** Returns to the choice of key ranges. Null if the user can read only one range. */
  readonly onLeave: (() => void) | null;
}

function RangeBrowser({ tenant, range, caller, onLeave }: RangeBrowserProps): JSX.Element | null {
  const [store, setStore] = useState<Store | null>(null);
  useEffect(() => {
    const next = new Store(tenant, keyScopeOf(range), caller);
    setStore(next);
    return () => {
      next.close();
      closeTask();
      query.value = '';
    };
  }, []);
  const fault = store?.fault.value ?? null;
  if (!store) return null;
  if (fault && !isRetryable(fault)) return <Waiting fault={fault} />;
  return <KeysLayout store={store} onLeave={onLeave} />;
}

function KeysLayout({
  store,
  onLeave,
}: { readonly store: Store } & Pick<RangeBrowserProps, 'onLeave'>): JSX.Element {
  store.subscribe();
  const { at, to } = revisionRange();
  const { path } = route.value;
  useEffect(() => store.show(at), [store, at]);
  const create = () => {
    if (at === null && store.mayWriteAny)
      openNewKey(store, { name: path ? folderOf(`${path}-`) : store.scope.prefix, text: '' });
  };
  const leave = () => {
    if (task.peek()) closeTask();
    else if (at !== null) goTo({ at: null, to: null });
  };
  useShortcuts([
    searchShortcut,
    { key: 'e', description: 'Edit the selected key', run: () => edit(store) },
    { key: 'n', description: 'New key', run: create },
    { key: '[', description: 'Previous change', run: () => jump(store, -1) },
    { key: ']', description: 'Next change', run: () => jump(store, 1) },
    { key: 'Escape', description: 'Back to now', run: leave },
  ]);
  const hasDetail = path !== '' || task.value !== null;
  return (
    <main class={`keys ${at === null ? '' : 'is-past'} ${hasDetail ? 'has-path' : ''}`}>
      <KeyList store={store} onCreate={create} onLeave={onLeave} />
      <Detail store={store} />
      <Timeline store={store} at={at} to={to} />
    </main>
  );
}
