/** One row of the list: a folder with its count, or a key with its value. */
import type { ComponentChildren, JSX } from 'preact';
import { displayName, folderOf, isBelow } from '../../../core/names.ts';
import { Glow } from '../../../shared/glow.tsx';
import { count, formatTimestamp } from '../../../shared/text.ts';
import { type ChangeKind, compare } from '../state/compare.ts';
import type { Store } from '../state/store.ts';
import type { Row } from '../state/tree.ts';
import { query, revisionRange, select, toggle } from '../state/view.ts';
import { ValueSummary } from '../value/summary.tsx';

const changeDescriptions: Readonly<Record<ChangeKind, string>> = {
  changed: 'was changed later',
  deleted: 'was deleted later',
  created: 'was created later',
};

interface KeyRowProps {
  readonly store: Store;
  readonly row: Row;
  readonly index: number;
  readonly isSelected: boolean;
}

export function KeyRow({ store, row, index, isSelected }: KeyRowProps): JSX.Element {
  store.subscribe();
  const { at, to } = revisionRange();
  const compared = at === null ? null : compare(store, at, to);
  const itemProps = { index, isSelected, depth: row.depth };
  if (row.kind === 'rest')
    return (
      <TreeItem {...itemProps}>
        <span class="row-name soft">Loading…</span>
      </TreeItem>
    );
  if (row.kind === 'folder') {
    const { path, count: keyCount } = row.folder;
    const marks = compared?.folders.get(path) ?? 0;
    const open = () => {
      toggle(path, !row.isOpen);
      select(path, 'replace');
    };
    return (
      <TreeItem {...itemProps} isOpen={row.isOpen} onClick={open}>
        <span class="row-name">
          <i class="twist" />
          <bdi>
            <Highlighted
              text={displayName(row.depth > 0 ? path.slice(folderOf(path).length) : path)}
            />
          </bdi>
        </span>
        <span class="row-count">
          {at === null && !row.isOpen && <Glow at={lastChangeTime(store, path)} />}
          {marks > 0 ? <b>{`${count(marks)} changed`}</b> : keyCount !== null && count(keyCount)}
        </span>
      </TreeItem>
    );
  }
  const { name } = row.item;
  const mark = compared?.marks.get(name);
  const folder = folderOf(name);
  const title = mark ? `${displayName(name)} ${changeDescriptions[mark]}` : displayName(name);
  return (
    <TreeItem {...itemProps} kind={mark} title={title} onClick={() => select(name)}>
      <span class="row-name">
        {row.item.lease !== null && mark !== 'created' && (
          <LeaseMark expiresAt={row.item.expiresAt} />
        )}
        <bdi>
          {folder && row.depth === 0 && (
            <span class="soft">
              <Highlighted text={displayName(folder)} />
            </span>
          )}
          <Highlighted text={displayName(name.slice(folder.length)) || '(no name)'} />
        </bdi>
      </span>
      <span class="row-value">
        {mark === 'created' ? (
          'created later'
        ) : (
          <ValueSummary store={store} item={row.item} at={at} />
        )}
      </span>
      {at === null && <Glow at={store.changedAt.get(name)} />}
    </TreeItem>
  );
}

function LeaseMark({ expiresAt }: { readonly expiresAt: string | undefined }): JSX.Element {
  return (
    <svg class="row-lease" width="12" height="12" viewBox="0 0 12 12" role="img">
      <title>{`Expires ${expiresAt ? formatTimestamp(Date.parse(expiresAt)) : 'with its lease'}`}</title>
      <circle cx="6" cy="6" r="5" />
      <path d="M6 3v3.2l2 1.3" />
    </svg>
  );
}

interface TreeItemProps {
  readonly index: number;
  readonly depth: number;
  readonly isSelected: boolean;
  readonly isOpen?: boolean;
  readonly kind?: ChangeKind | undefined;
  readonly title?: string;
  readonly onClick?: () => void;
  readonly children: ComponentChildren;
}

/** The enclosing tree holds the focus, handles the keyboard and identifies the selected row. */
function TreeItem(props: TreeItemProps): JSX.Element {
  const { index, depth, isSelected, isOpen, kind, title, onClick, children } = props;
  return (
    // biome-ignore lint/a11y/useFocusableInteractive: see above
    // biome-ignore lint/a11y/useKeyWithClickEvents: see above
    <div
      role="treeitem"
      id={`row-${index}`}
      class={`row ${kind ? `is-${kind}` : ''}`}
      aria-selected={isSelected}
      aria-level={depth + 1}
      aria-expanded={isOpen}
      title={title}
      style={{ '--depth': depth }}
      onClick={onClick}
    >
      {children}
    </div>
  );
}

function lastChangeTime(store: Store, path: string): number | undefined {
  const times = [...store.changedAt].flatMap(([name, at]) => (isBelow(path, name) ? [at] : []));
  return times.length > 0 ? Math.max(...times) : undefined;
}

/** Renders text with the search term in bold. */
function Highlighted({ text }: { readonly text: string }): JSX.Element {
  const term = query.value.toLowerCase();
  const at = term ? text.toLowerCase().indexOf(term) : -1;
  if (at < 0) return <>{text}</>;
  return (
    <>
      {text.slice(0, at)}
      <b>{text.slice(at, at + term.length)}</b>
      {text.slice(at + term.length)}
    </>
  );
}
