/** The page about keys: the list, what is selected, and below both the line of revisions. */
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { Caller, KeyRange } from '../../core/caller.ts';
import { useShortcuts } from '../../core/keyboard.ts';
import { folderOf } from '../../core/names.ts';
import { route } from '../../core/route.ts';
import { mayPass } from '../../core/service.ts';
import type { PageProps } from '../../pages.ts';
import { Waiting } from '../../shared/answer.tsx';
import { Detail } from './detail.tsx';
import { edit } from './drafts.ts';
import './keys.css';
import { KeyList } from './key-list.tsx';
import { jump, RevisionLine } from './line.tsx';
import { covers, reachOf, shownRange } from './reach.ts';
import { ReachAsked } from './reach-asked.tsx';
import { Store } from './store.ts';
import { goTo, query, span, task } from './view.ts';

export function Keys({ tenant, caller }: PageProps): JSX.Element {
  // A link to a key says which part of the tenant its user wants to see.
  const [chosen, choose] = useState<KeyRange | null>(() => {
    const { path } = route.peek();
    return caller?.read.find((range) => path !== '' && covers(range, path)) ?? null;
  });
  if (!caller) return <Waiting fault={null} />;
  const { read } = caller;
  const range = chosen ?? (read.length === 1 ? read[0] : null);
  if (read.length === 0)
    return <p class="hint">You do not have permission to read any keys in this tenant.</p>;
  if (!range) return <ReachAsked ranges={read} onChosen={choose} />;
  const leave = read.length > 1 ? () => choose(null) : null;
  return (
    <Tenant key={shownRange(range)} tenant={tenant} range={range} caller={caller} onLeave={leave} />
  );
}

interface TenantProps {
  readonly tenant: string;
  readonly range: KeyRange;
  readonly caller: Caller;
  /** To the other keys that its user may see; null: there are none. */
  readonly onLeave: (() => void) | null;
}

function Tenant({ tenant, range, caller, onLeave }: TenantProps): JSX.Element | null {
  const [store, setStore] = useState<Store | null>(null);
  useEffect(() => {
    const next = new Store(tenant, reachOf(range), caller);
    setStore(next);
    return () => {
      next.close();
      task.value = null;
      query.value = '';
    };
  }, []);
  const fault = store?.fault.value ?? null;
  if (!store) return null;
  if (fault && !mayPass(fault)) return <Waiting fault={fault} />;
  return <Opened store={store} onLeave={onLeave} />;
}

function Opened({
  store,
  onLeave,
}: { readonly store: Store } & Pick<TenantProps, 'onLeave'>): JSX.Element {
  store.look();
  const { at, to } = span();
  const { path } = route.value;
  useEffect(() => store.show(at), [store, at]);
  const create = () => {
    if (at === null && store.mayWriteAny)
      task.value = { kind: 'new', name: path ? folderOf(`${path}-`) : store.reach.begin, text: '' };
  };
  const leave = () => {
    if (task.peek()) task.value = null;
    else if (at !== null) goTo({ at: null, to: null });
  };
  useShortcuts([
    { key: '/', what: 'Search', run: () => document.getElementById('search')?.focus() },
    { key: 'e', what: 'Edit the selected key', run: () => edit(store) },
    { key: 'n', what: 'New key', run: create },
    { key: '[', what: 'Previous change', run: () => jump(store, -1) },
    { key: ']', what: 'Next change', run: () => jump(store, 1) },
    { key: 'Escape', what: 'Back to now', run: leave },
  ]);
  const isOther = path !== '' || task.value !== null;
  return (
    <main class={`keys ${at === null ? '' : 'is-past'} ${isOther ? 'has-path' : ''}`}>
      <KeyList store={store} onCreate={create} onLeave={onLeave} />
      <Detail store={store} />
      <RevisionLine store={store} at={at} to={to} />
    </main>
  );
}
