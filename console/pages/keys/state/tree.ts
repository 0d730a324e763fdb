/**
 * The part of a tenant's keys that has been loaded. Folders load in pages when they are expanded,
 * so a store of any size shows its first rows at once. A tree is either live and applies each
 * change, or is fixed at one revision.
 */

import { isMetadataKey } from '../../../../client/adapters/metadata.ts';
import { isBelow, plainName } from '../../../core/names.ts';
import { Backoff } from '../../../shared/backoff.ts';
import type { Item } from './wire.ts';

export interface Folder {
  /** The path with its trailing slash. Empty for the root. */
  readonly path: string;
  /** The subfolders, by path. */
  readonly folders: Map<string, Folder>;
  /** The keys directly in this folder, by name. */
  readonly keys: Map<string, Item>;
  /** The number of keys below the folder, if counted. It includes companion keys that have not loaded. */
  count: number | null;
  /** The revision at which the content was loaded. Later changes are applied to it. */
  revision: number;
  /** How much has been loaded. `some` means the entries up to `last`. */
  loaded: 'nothing' | 'some' | 'all';
  last: string;
  cursor: string | null;
  loading: Promise<void> | null;
}

/** One page of a list; `folders` are the common prefixes. */
export interface ListPage {
  readonly items: readonly Item[];
  readonly folders: readonly { readonly path: string; readonly count: number | null }[];
  /** Null for search results, which are not counted. */
  readonly count: number | null;
  readonly revision: number;
  readonly cursor: string | null;
}

export interface ListRequest {
  readonly path: string;
  /** Whether to list one level instead of all keys below the path. */
  readonly isLevel: boolean;
  readonly cursor: string | null;
}

/** The change to one key in a revision. */
export interface TreeEvent {
  readonly name: string;
  /** Null if the key was deleted. */
  readonly item: Item | null;
}

export interface TreeChange {
  readonly revision: number;
  readonly events: readonly TreeEvent[];
}

/** A folder with at most this many keys is loaded in one request, including its subfolders. */
const wholeMax = 1_000;
const recentMax = 1_000;

export class Tree {
  readonly root: Folder;
  /** The number of pages loaded so far. */
  pages = 0;
  /** Increases whenever the result of `rowsOf` may have changed. */
  shapeVersion = 0;
  /** Why the last request failed, or null if it succeeded. */
  fault: Error | null = null;
  /** Recent changes, which a page that is still loading may not include. */
  private recent: TreeChange[] = [];
  private readonly backoff = new Backoff();
  private readonly fetchPage: (request: ListRequest) => Promise<ListPage>;
  private readonly changed: () => void;
  /** Whether all keys are in one list, without folders. */
  private readonly isFlat: boolean;

  /** `top` is the folder that contains all keys. */
  constructor(
    fetchPage: (request: ListRequest) => Promise<ListPage>,
    changed: () => void,
    { isFlat = false, top = '' } = {},
  ) {
    this.root = newFolder(top, null);
    this.fetchPage = fetchPage;
    this.changed = changed;
    this.isFlat = isFlat;
  }

  /** Loads the next page of a folder, unless the folder is fully loaded. */
  load(folder: Folder): Promise<void> {
    if (folder.loaded === 'all') return Promise.resolve();
    // The root's pending request may load this folder too.
    const loading = folder.loading ?? this.root.loading;
    if (loading) return loading;
    const done = () => {
      folder.loading = null;
      this.changed();
    };
    folder.loading = this.read(folder).then(done, (fault) => {
      this.fault = fault;
      this.changed();
      // A visible folder is requested on every frame, so the failure is cached for a while.
      setTimeout(done, this.backoff.nextMs());
      throw fault;
    });
    return folder.loading;
  }

  private async read(folder: Folder): Promise<void> {
    const { path, cursor, count } = folder;
    if (this.isFlat || (cursor === null && count !== null && count <= wholeMax)) {
      const page = await this.fetchPage({ path, isLevel: false, cursor });
      // The folder may have grown since it was counted.
      if (this.isFlat || page.cursor === null) return this.addPage(folder, page, false, !cursor);
    }
    const page = await this.fetchPage({ path, isLevel: true, cursor });
    this.addPage(folder, page, true, !cursor);
    if (cursor || page.count === null || page.count > wholeMax || folder.folders.size === 0) return;
    // A small store is loaded completely, so that its folders need no further requests.
    this.changed();
    const whole = await this.fetchPage({ path, isLevel: false, cursor: null });
    if (whole.cursor === null) this.addPage(folder, whole, false, true);
  }

  private addPage(folder: Folder, page: ListPage, isLevel: boolean, isFirst: boolean): void {
    if (isFirst) {
      folder.keys.clear();
      folder.folders.clear();
      folder.revision = page.revision;
      folder.count = page.count;
    }
    for (const item of page.items) {
      if (isMetadataKey(item.name)) folder.count &&= folder.count - 1;
      else if (isLevel || this.isFlat) folder.keys.set(item.name, item);
      else this.insertWithParents(folder, item, page.revision);
    }
    for (const { path, count } of page.folders) folder.folders.set(path, newFolder(path, count));
    const ends = [folder.last, page.items.at(-1)?.name ?? '', page.folders.at(-1)?.path ?? ''];
    folder.last = ends.sort().at(-1) ?? '';
    folder.cursor = page.cursor;
    folder.loaded = page.cursor === null ? 'all' : 'some';
    for (const change of this.recent) this.apply(change, folder);
    this.fault = null;
    this.pages++;
    this.shapeVersion++;
  }

  /** Inserts a key and its parent folders, which the same response has listed completely. */
  private insertWithParents(from: Folder, item: Item, revision: number): void {
    let folder = from;
    for (;;) {
      if (folder !== from) folder.count = (folder.count ?? 0) + 1;
      const path = this.subfolderPath(folder, item.name);
      if (path === null) break;
      const inner = folder.folders.getOrInsertComputed(path, () => ({
        ...newFolder(path, 0),
        loaded: 'all',
        revision,
      }));
      folder = inner;
    }
    folder.keys.set(item.name, item);
  }

  /**
   * Returns the path of the subfolder that contains the key, or null if the key is directly in this
   * folder.
   */
  private subfolderPath({ path }: Folder, name: string): string | null {
    const end = this.isFlat ? -1 : plainName(name).indexOf('/', path.length);
    return end < 0 ? null : plainName(name).slice(0, end + 1);
  }

  /** Applies a new change. Each folder skips the changes that its response already included. */
  applyChange(change: TreeChange): void {
    this.recent.push(change);
    if (this.recent.length > 2 * recentMax) this.recent = this.recent.slice(-recentMax);
    this.apply(change, this.root);
    this.shapeVersion++;
  }

  private apply({ revision, events }: TreeChange, from: Folder): void {
    for (const event of events)
      if (from === this.root || isBelow(from.path, event.name)) this.change(from, event, revision);
  }

  private change(folder: Folder, event: TreeEvent, revision: number): void {
    const { name, item } = event;
    if (revision <= folder.revision) return;
    const isHidden = isMetadataKey(name);
    const isNew = item?.version === 1;
    if (folder.count !== null && !(isHidden && folder.loaded !== 'nothing'))
      folder.count += item ? Number(isNew) : -1;
    if (folder.loaded === 'nothing') return;
    const path = this.subfolderPath(folder, name);
    if (folder.loaded === 'some' && (path ?? name) > folder.last) return;
    if (path === null) {
      if (item && !isHidden) folder.keys.set(name, item);
      else folder.keys.delete(name);
      return;
    }
    let inner = folder.folders.get(path);
    if (!inner) {
      if (!isNew) return;
      inner = { ...newFolder(path, 0), loaded: 'all', revision: revision - 1 };
      folder.folders.set(path, inner);
    }
    this.change(inner, event, revision);
    const isEmpty = inner.loaded === 'all' && inner.keys.size + inner.folders.size === 0;
    if (isEmpty || inner.count === 0) folder.folders.delete(path);
  }

  /** Returns the folder if all its parents are loaded. An empty path returns the root. */
  find(path: string): Folder | null {
    let folder = this.root;
    if (path === '') return folder;
    while (folder.path !== path) {
      const inner = folder.folders.get(this.subfolderPath(folder, path) ?? '');
      if (!inner) return null;
      folder = inner;
    }
    return folder;
  }

  /** Returns null if the key does not exist, or if its folder is not loaded. */
  item(name: string): Item | null {
    const plain = plainName(name);
    const folder = this.isFlat ? this.root : this.find(plain.slice(0, plain.lastIndexOf('/') + 1));
    return folder?.keys.get(name) ?? null;
  }
}

function newFolder(path: string, count: number | null): Folder {
  return {
    path,
    folders: new Map(),
    keys: new Map(),
    count,
    revision: 0,
    loaded: 'nothing',
    last: '',
    cursor: null,
    loading: null,
  };
}

export type Row =
  | {
      readonly kind: 'folder';
      readonly folder: Folder;
      readonly depth: number;
      readonly isOpen: boolean;
    }
  | { readonly kind: 'key'; readonly item: Item; readonly depth: number }
  /** A placeholder for keys that have not loaded yet. */
  | { readonly kind: 'rest'; readonly folder: Folder; readonly depth: number };

export const idOf = (row: Row): string => {
  if (row.kind === 'key') return row.item.name;
  return row.kind === 'folder' ? row.folder.path : `${row.folder.path}\n`;
};

/**
 * Returns the rows of all expanded folders. An expanded folder has a placeholder row until it is
 * fully loaded.
 */
export function rowsOf(root: Folder, isOpen: (folder: Folder) => boolean): Row[] {
  const rows: Row[] = [];
  const add = (folder: Folder, depth: number) => {
    const names = [...folder.folders.keys(), ...folder.keys.keys()].sort();
    for (const name of names) {
      const item = folder.keys.get(name);
      const inner = folder.folders.get(name);
      if (item) rows.push({ kind: 'key', item, depth });
      if (!inner) continue;
      const open = isOpen(inner);
      rows.push({ kind: 'folder', folder: inner, depth, isOpen: open });
      if (open) add(inner, depth + 1);
    }
    if (folder.loaded !== 'all') rows.push({ kind: 'rest', folder, depth });
  };
  add(root, 0);
  return rows;
}
