/** The searchable list of keys, as a tree, as a flat list, or with the latest changes first. */
import type { JSX } from 'preact';
import { useEffect, useMemo, useState } from 'preact/hooks';
import { route } from '../../../core/route.ts';
import { Choice } from '../../../shared/choice.tsx';
import { count, pluralize } from '../../../shared/text.ts';
import { rowHeight, VirtualList } from '../../../shared/virtual-list.tsx';
import { FolderActions } from '../detail/folder-view.tsx';
import { compare } from '../state/compare.ts';
import type { Store } from '../state/store.ts';
import { type Folder, idOf, type Row, rowsOf, type Tree } from '../state/tree.ts';
import {
  type Order,
  onlyChanged,
  order,
  periodOf,
  query,
  reveal,
  revisionRange,
  select,
  toggle,
  toggled,
} from '../state/view.ts';
import type { Item } from '../state/wire.ts';
import { KeyRow } from './key-row.tsx';

const orders: readonly (readonly [Order, string])[] = [
  ['tree', 'Tree'],
  ['names', 'List'],
  ['latest', 'Recent'],
];
/** The debounce delay before a search is sent. */
const searchDebounceMs = 250;
/** This many rows below the viewport are loaded before the user scrolls to them. */
const prefetchRows = 2_000;
/** The height in pixels of everything above and below the rows. */
const chromeHeight = 230;

interface KeyListProps {
  readonly store: Store;
  readonly onCreate: () => void;
  readonly onLeave: (() => void) | null;
}

export function KeyList({ store, onCreate, onLeave }: KeyListProps): JSX.Element {
  store.subscribe();
  const { path } = route.value;
  const { at, to } = revisionRange();
  const tree = useTree(store);
  const screenRows = Math.floor((innerHeight - chromeHeight) / rowHeight);
  const { tree: base } = store.displayed;
  useMemo(() => expandSmallFolders(base.root, screenRows), [base, base.pages]);
  useEffect(() => reveal(path), [path]);
  const rows = useRows(store, tree);
  const selected = rows.findIndex((row) => idOf(row) === path);
  const step = (to: number) => {
    const row = rows[Math.max(0, Math.min(rows.length - 1, to))];
    if (row && row.kind !== 'rest') select(idOf(row), 'replace');
  };
  const total = base.root.count;
  return (
    <section class="list" aria-label="Keys">
      <h1 class="unseen">Keys</h1>
      <Search
        placeholder={total === null ? 'Search' : `Search ${pluralize(total, 'key')}`}
        onLeave={() => {
          if (selected < 0) step(0);
          document.querySelector<HTMLElement>('.list .rows')?.focus();
        }}
      />
      <div class="list-bar">
        <Choice
          name="Order"
          options={orders}
          value={order.value}
          onChange={(next) => (order.value = next)}
        />
        {onLeave && (
          <button type="button" class="plain" onClick={onLeave}>
            Change key range
          </button>
        )}
        {at !== null ? (
          <button
            type="button"
            class="plain"
            aria-pressed={onlyChanged.value}
            onClick={() => (onlyChanged.value = !onlyChanged.value)}
          >
            {pluralize(compare(store, at, to).marks.size, 'key')} changed {periodOf(at, to)}
          </button>
        ) : (
          store.mayWriteAny && (
            <button type="button" class="framed" onClick={onCreate} title="New key (N)">
              New key
            </button>
          )
        )}
      </div>
      {/* A phone does not show the top level's detail pane. */}
      {path === '' && (
        <div class="after list-actions">
          <FolderActions store={store} path={store.scope.prefix} />
        </div>
      )}
      {tree.fault && (
        <p class="hint fault" role="alert">
          Could not load the keys, retrying: {tree.fault.message}
        </p>
      )}
      {rows.length === 0 && query.value && (
        <p class="hint">
          No keys or values contain “{query.value}”{at !== null && ` at revision ${count(at)}`}.
        </p>
      )}
      <VirtualList
        items={rows}
        selected={selected}
        onVisibleRange={(first, last) => {
          for (const row of rows.slice(first, last + prefetchRows))
            if (row.kind === 'rest') void tree.load(row.folder).catch(() => {});
        }}
        attributes={{
          tabIndex: 0,
          role: 'tree',
          'aria-label': 'Keys',
          'aria-activedescendant': selected < 0 ? undefined : `row-${selected}`,
          onKeyDown: (event) => {
            if (handleNavigationKey(event.key, rows, selected, screenRows, step))
              event.preventDefault();
          },
        }}
        renderRow={(row, index) => (
          <KeyRow
            key={idOf(row)}
            store={store}
            row={row}
            index={index}
            isSelected={index === selected}
          />
        )}
      />
    </section>
  );
}

function Search(props: { placeholder: string; onLeave: () => void }): JSX.Element {
  const [text, setText] = useState(query.value);
  useEffect(() => {
    const timer = setTimeout(() => (query.value = text.trim()), searchDebounceMs);
    return () => clearTimeout(timer);
  }, [text]);
  return (
    <div class="search">
      <input
        id="search"
        type="search"
        value={text}
        placeholder={props.placeholder}
        aria-label="Search keys and values"
        spellcheck={false}
        autocomplete="off"
        onInput={(event) => setText(event.currentTarget.value)}
        onKeyDown={(event) => {
          if (event.key === 'Escape') {
            if (text) setText('');
            else event.currentTarget.blur();
          } else if (event.key === 'ArrowDown' || event.key === 'Enter') {
            query.value = text.trim();
            props.onLeave();
          } else return;
          event.preventDefault();
        }}
      />
      <kbd>/</kbd>
    </div>
  );
}

/** Returns the displayed tree, or a flat tree for search results and the list view. */
function useTree(store: Store): Tree {
  const { at, tree } = store.displayed;
  const search = query.value;
  const isFlat = order.value === 'names';
  return useMemo(() => {
    return search || isFlat ? store.flat(search, at) : tree;
  }, [store, tree, search, isFlat, at]);
}

function useRows(store: Store, tree: Tree): Row[] {
  const { at, to } = revisionRange();
  const changed = onlyChanged.value && at !== null ? compare(store, at, to).marks : null;
  const isLatest = order.value === 'latest' && !query.value;
  // Building rows is expensive, and most store updates change only values, so the tree's shape is
  // enough where possible.
  const version = changed || isLatest ? store.version.value : tree.shapeVersion;
  return useMemo(() => {
    const flat = (items: readonly Item[]): Row[] =>
      items.map((item) => ({ kind: 'key', item, depth: 0 }));
    if (changed)
      return flat(
        [...changed.keys()].map((name) => store.displayed.tree.item(name) ?? placeholderItem(name)),
      );
    if (isLatest) return flat(latest(store));
    return rowsOf(tree.root, ({ path }) => toggled.value.get(path) ?? opened.has(path));
  }, [store, tree, version, changed, isLatest, toggled.value, opened.size]);
}

/** Returns the keys in the loaded history, most recently changed first. */
function latest(store: Store): Item[] {
  const names = new Map<string, Item | null>();
  for (const { revision, events } of store.all.entries.toReversed()) {
    if (revision > (store.displayed.at ?? revision)) continue;
    for (const { name, isPut } of events)
      if (!names.has(name)) names.set(name, isPut ? { ...placeholderItem(name), revision } : null);
  }
  return [...names.values()].filter((item) => item !== null);
}

const placeholderItem = (name: string): Item => ({
  name,
  revision: 0,
  createRevision: 0,
  version: 0,
  lease: null,
  text: null,
  bytes: null,
  size: 0,
});

/**
 * The folders that are initially expanded: the smallest ones, as long as all rows fit on the
 * screen.
 */
const opened = new Set<string>();

function expandSmallFolders(root: Folder, rowsMax: number): void {
  if (root.loaded === 'nothing') return;
  opened.clear();
  let rows = root.folders.size + root.keys.size;
  const waiting = [...root.folders.values()];
  while (waiting.length > 0) {
    waiting.sort((a, b) => (b.count ?? rowsMax) - (a.count ?? rowsMax));
    const folder = waiting.pop();
    const more =
      folder && folder.loaded === 'all' ? folder.folders.size + folder.keys.size : rowsMax;
    if (!folder || rows + more > rowsMax) return;
    rows += more;
    opened.add(folder.path);
    waiting.push(...folder.folders.values());
  }
}

/** Handles a navigation key, and returns whether it was one. */
function handleNavigationKey(
  key: string,
  rows: readonly Row[],
  selected: number,
  screenRows: number,
  step: (to: number) => void,
): boolean {
  const row = rows[selected];
  const steps: Readonly<Record<string, number>> = {
    ArrowDown: selected + 1,
    ArrowUp: selected - 1,
    PageDown: selected + screenRows,
    PageUp: selected - screenRows,
    Home: 0,
    End: rows.length - 1,
  };
  const to = steps[key];
  if (to !== undefined) step(to);
  else if (key === 'ArrowRight' && row?.kind === 'folder') {
    if (row.isOpen) step(selected + 1);
    else toggle(row.folder.path, true);
  } else if (key === 'ArrowLeft' && row) {
    if (row.kind === 'folder' && row.isOpen) toggle(row.folder.path, false);
    else
      step(
        rows.findLastIndex((candidate, index) => index < selected && candidate.depth < row.depth),
      );
  } else return false;
  return true;
}
