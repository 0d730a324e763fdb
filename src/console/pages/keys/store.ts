/**
 * One tenant as the page about keys sees it: the tree of keys now and at the revision that is shown,
 * what has happened, and one watch that says when something does.
 */
import { effect, signal } from '@preact/signals';
import type { Change as Told } from '../../../client/index.ts';
import { isAwake } from '../../core/awake.ts';
import type { Caller, KeyRange } from '../../core/caller.ts';
import { bytesOf, nameOf } from '../../core/names.ts';
import {
  baseOf,
  call,
  clientOf,
  mayPass,
  noteReached,
  type Refusal,
  wantsToken,
} from '../../core/service.ts';
import { tell } from '../../shared/notes.tsx';
import { count } from '../../shared/text.ts';
import { Feed } from './feed.ts';
import { covers, type Reach } from './reach.ts';
import { type Asked, type Change, type Page, Tree } from './tree.ts';
import { Values } from './values.ts';
import { goTo } from './view.ts';
import { type Item, inQuery, itemIn, pathIn, type WireItem, type WireKey } from './wire.ts';

interface WireList {
  readonly items: readonly WireItem[];
  readonly prefixes?: readonly ({ readonly prefix: string; readonly count: number | null } & Pick<
    WireKey,
    'key_encoding'
  >)[];
  readonly count: number | null;
  readonly revision: number;
  readonly next_cursor: string | null;
}

const pageKeys = 1_000;
/** Enough for a screen, which shall not wait for more. */
const firstKeys = 200;
/** Of each value a list has so much, which fills a row. */
const valueBytes = 500;
/** Feeds follow a busy store in steps. */
const followMs = 250;
const retryMs = 2_000;
const pastsMax = 4;
const glowMs = 2_500;

/** Why a revision cannot be shown. */
const unreadable: Readonly<Record<string, string>> = {
  compacted: 'has been compacted',
  'future-revision': 'does not exist yet',
};

export class Store {
  readonly tenant: string;
  /** The keys that the page shows. */
  readonly reach: Reach;
  private readonly readable: readonly KeyRange[];
  private readonly writable: readonly KeyRange[];
  /** Grows with each change of what follows, at most once a frame. */
  readonly turn = signal(0);
  readonly isLive = signal(false);
  readonly fault = signal<Refusal | null>(null);
  readonly values: Values;
  /** When a key changed while somebody looked. */
  readonly glow = new Map<string, number>();
  /** The newest revision that the page knows of. */
  head = 0;
  now: Tree;
  /** What the page shows: `now`, or the tree at a revision. */
  shown: { readonly at: number | null; readonly tree: Tree };
  readonly all: Feed;
  /** The flat list that is shown, and what belongs into it. */
  private found: { readonly tree: Tree; readonly has: (item: Item) => boolean } | null = null;
  /** Keys that somebody has selected, and that the tree has not come to. */
  private readonly singles = new Map<string, Item | null>();
  private readonly feeds = new Map<string, Feed>();
  private pasts: { readonly at: number; readonly tree: Tree }[] = [];
  private wanted: number | null = null;
  private isShowing = false;
  private watching: AbortController | null = null;
  private following: ReturnType<typeof setTimeout> | undefined;
  private drawing = 0;
  private readonly stop: () => void;

  constructor(tenant: string, reach: Reach, { read, write }: Caller) {
    this.tenant = tenant;
    this.reach = reach;
    this.readable = read;
    this.writable = write;
    this.values = new Values(tenant, this.look, this.bump);
    this.now = this.treeAt(null);
    this.shown = { at: null, tree: this.now };
    this.all = this.feed('');
    this.stop = effect(() => {
      if (isAwake.value) void this.run();
      else this.watching?.abort();
    });
  }

  get mayWriteAny(): boolean {
    return this.writable.length > 0;
  }

  /** Whether its user may read a key, or whatever lies in a folder. */
  mayRead(path: string): boolean {
    return path === '' || this.readable.some((range) => covers(range, path));
  }

  /** Whether its user may write a key, or whatever lies in a folder. */
  mayWrite(path: string): boolean {
    return this.writable.some((range) => covers(range, path));
  }

  /** All that the page shows, or a folder in it, for a URL. */
  private queryOf(path: string): string {
    const isAll = path === '' || path === this.reach.folder;
    return isAll ? this.reach.query : `prefix=${inQuery(bytesOf(path))}`;
  }

  close(): void {
    this.stop();
    this.watching?.abort();
    clearTimeout(this.following);
  }

  /** Has the component drawn again after each change. */
  readonly look = (): void => {
    void this.turn.value;
  };

  /** A key as it is now, with its whole value. null: there is none. undefined: it is on its way. */
  current(name: string): Item | null | undefined {
    const known = this.now.item(name) ?? this.singles.get(name);
    if (known !== undefined) return known && this.values.of(known);
    const read = this.head > 0 ? this.values.at(name, this.head) : undefined;
    if (read !== undefined) this.singles.set(name, read);
    return read;
  }

  /**
   * Shows the tree at a revision, as soon as it is there; null: now. Until then the last one stays, and
   * whoever drags along the line asks for one at a time.
   */
  show(at: number | null): void {
    this.wanted = at;
    if (at === null) this.shown = { at, tree: this.now };
    else if (this.shown.at !== at && !this.isShowing) void this.showNext(at);
  }

  private async showNext(at: number): Promise<void> {
    this.isShowing = true;
    const known = this.pasts.find((past) => past.at === at);
    const tree = known?.tree ?? this.treeAt(at);
    if (!known) this.pasts = [{ at, tree }, ...this.pasts].slice(0, pastsMax);
    await tree.load(tree.root).catch((fault: Refusal) => {
      if (mayPass(fault)) return;
      const why = unreadable[fault.code] ?? `cannot be read: ${fault.message}`;
      tell({ text: `Revision ${count(at)} ${why}.`, isBad: true });
      this.pasts = this.pasts.filter((past) => past.at !== at);
      goTo({ at: null, to: null });
      this.show(null);
    });
    this.isShowing = false;
    if (this.wanted !== null) this.shown = { at, tree };
    if (this.wanted !== null && this.wanted !== at) void this.showNext(this.wanted);
    this.bump();
  }

  /** What has happened to a key, a folder, or everything. */
  feed(path: string): Feed {
    const known = this.feeds.get(path);
    if (known) return known;
    const isRange = path === '' || path.endsWith('/');
    const range = isRange ? this.queryOf(path) : `key=${inQuery(bytesOf(path))}`;
    const feed = new Feed(this.tenant, range, this.bump);
    // The latest few are those that somebody goes back to.
    for (const old of [...this.feeds.keys()].slice(1, -8)) this.feeds.delete(old);
    this.feeds.set(path, feed);
    void feed.refresh();
    return feed;
  }

  /** All keys in one list: those that contain a text in their names or values, in whatever case. */
  flat(text: string, at: number | null): Tree {
    const word = text.toLowerCase();
    const has = ({ name, text }: Item): boolean =>
      name.toLowerCase().includes(word) || text?.toLowerCase().includes(word) === true;
    const tree = new Tree((asked) => this.list(asked, at, text), this.bump, { isFlat: true });
    this.found = at === null ? { tree, has: word ? has : () => true } : null;
    return tree;
  }

  private treeAt(at: number | null): Tree {
    const tree = new Tree((asked) => this.list(asked, at), this.bump, { top: this.reach.folder });
    void tree.load(tree.root).catch((fault) => {
      if (at === null) this.refused(fault);
    });
    return tree;
  }

  private readonly refused = (error: unknown): void => {
    if ((error as Refusal).code === 'unauthenticated') wantsToken.value = true;
    this.fault.value = error as Refusal;
  };

  private async list(asked: Asked, at: number | null, contains = ''): Promise<Page> {
    const limit = asked.isLevel && !asked.cursor ? firstKeys : pageKeys;
    const query = [
      `${this.queryOf(asked.path)}&value_bytes=${valueBytes}&limit=${limit}`,
      contains && `contains=${encodeURIComponent(contains)}`,
      asked.isLevel && 'delimiter=/&counts=1',
      at !== null && `revision=${at}`,
      asked.cursor && `cursor=${asked.cursor}`,
    ];
    const url = `${baseOf(this.tenant)}/v1/kv?${query.filter(Boolean).join('&')}`;
    const {
      items,
      prefixes = [],
      count,
      revision,
      next_cursor: cursor,
    } = await call<WireList>(url);
    const folders = prefixes.map(({ prefix, count, ...encoding }) => ({
      path: pathIn({ key: prefix, ...encoding }),
      count,
    }));
    return { items: items.map(itemIn), folders, count, revision, cursor };
  }

  /** Follows all changes for as long as somebody looks. */
  private async run(): Promise<void> {
    this.watching?.abort();
    const over = new AbortController();
    this.watching = over;
    const { signal } = over;
    while (!signal.aborted) {
      try {
        await this.begin();
        this.fault.value = null;
        const client = clientOf(this.tenant, (event) => {
          if (event.type !== 'watch') return;
          this.isLive.value = event.state === 'open';
          noteReached(event.state === 'open');
          this.follow();
        });
        const watched = { ...this.reach.range, from: this.head + 1, signal };
        for await (const change of client.watch(watched)) this.take(change);
      } catch (error) {
        this.isLive.value = false;
        const { code = '' } = error as Refusal;
        if (code === 'compacted' || code === 'history-replaced' || code === 'too-large')
          this.anew();
        else if (/^(unauthenticated|permission-denied)$/.test(code)) return this.refused(error);
        // An operator may resume it.
        else if (code === 'tenant-suspended') this.refused(error);
      }
      if (!signal.aborted) await new Promise((resolve) => setTimeout(resolve, retryMs));
    }
    if (this.watching === over) this.isLive.value = false;
  }

  /** The watch goes on from the first answer. A tenant that was restored may count from a lower one. */
  private async begin(): Promise<void> {
    if (this.head > 0) {
      const url = `${baseOf(this.tenant)}/v1/kv?${this.reach.query}&count_only=1`;
      if ((await call<{ revision: number }>(url)).revision >= this.head) return;
      this.anew();
    }
    await this.now.load(this.now.root);
    this.head = this.now.root.revision;
  }

  /** The changes since then are gone, so all is read again. */
  private anew(): void {
    this.head = 0;
    this.singles.clear();
    this.now = this.treeAt(null);
    this.pasts = [];
    if (this.shown.at === null) this.shown = { at: null, tree: this.now };
    this.bump();
  }

  private take(told: Told): void {
    const events = told.events.map((event) => {
      if (event.type === 'delete') return { name: nameOf(event.keyBytes), item: null };
      const item = itemIn(event.item.toJSON());
      this.values.keep(item);
      return { name: item.name, item };
    });
    const change: Change = { revision: told.revision, events };
    this.head = Math.max(this.head, told.revision);
    this.now.follow(change);
    this.followFound(change);
    for (const { name, item } of events) {
      this.glow.set(name, Date.now());
      if (this.singles.has(name)) this.singles.set(name, item);
    }
    for (const [name, at] of this.glow) if (Date.now() - at > glowMs) this.glow.delete(name);
    this.follow();
    this.bump();
  }

  private followFound({ revision, events }: Change): void {
    const has = this.found?.has;
    const own = events.map(({ name, item }) => ({ name, item: item && has?.(item) ? item : null }));
    this.found?.tree.follow({ revision, events: own });
  }

  private follow(): void {
    if (this.following !== undefined) return;
    this.following = setTimeout(() => {
      this.following = undefined;
      for (const feed of this.feeds.values()) void feed.refresh();
    }, followMs);
  }

  private readonly bump = (): void => {
    if (this.drawing) return;
    this.drawing = requestAnimationFrame(() => {
      this.drawing = 0;
      this.turn.value++;
    });
  };
}
