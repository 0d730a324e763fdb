/**
 * The leases of keys with a TTL (src/node-do/leases/README.md). They are sorted by ID, and so by deadline.
 *
 * Many leases share a page (page-rows.ts). Changes stay in memory until the progress is saved, because they can be
 * replayed from the log.
 */

import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import { deadlineOf, markFixed } from '../../common/keys/fixed-leases.ts';
import { deadlineRulesVersion } from '../common/rules-versions.ts';
import type { SetSql } from '../common/table-sets.ts';
import { DamagedRow } from '../storage/bytes.ts';
import type { Progress } from '../storage/schema.ts';
import type { OpenSnapshots } from './open-snapshots.ts';
import { lastName, latest, type PageRow, PageRows } from './page-rows.ts';
import type { RetainedRows } from './retained-rows.ts';
import { localKinds } from './state-record.ts';

/**
 * Only the ID and the TTL are replicated. The other two fields belong to attachments.ts: `key` is an attachment
 * that needs no row of kv_lease_key, or '', and `hasRows` is 1 if the lease may have such rows.
 */
export type FixedLease = readonly [id: string, ttlMs: number, key: string, hasRows: 0 | 1];

interface Page extends PageRow {
  /** The page has all stored leases from `from` up to and including `name`. */
  readonly from: string;
  /** One line of JSON for each lease. A refresh parses only its own line. */
  readonly text: string;
}

const pageLeasesMax = 64;
const splitLeases = 48;
/** More pages stay cached while changes are unsaved, because the save needs them again. */
const cachedPagesMin = 8;
const cachedPagesMax = 128;

export class FixedLeases {
  /** The time of the entry that is being applied. Unlike `progress.timeMs`, it recovers from a wrong clock. */
  entryTime = 0;
  changeCount = 0;
  /** The leases that the unfinished change will grant, with their keys (commands/write.ts). */
  readonly pending = new Map<string, readonly [FixedLease, Uint8Array]>();
  private readonly rows: PageRows<string>;
  private readonly progress: Pick<Progress, 'rulesVersion' | 'appliedIndex'>;
  /** Null stands for a lease that has ended. */
  private readonly unsaved = new Map<string, FixedLease | null>();
  private cached: Page[] = [];
  /** A command looks up the same stored lease several times. */
  private lastFound: FixedLease | null = null;
  /** No lease has a lower ID. Unless `isFirstKnown` is set, this lease itself may have ended. */
  private first = '';
  private isFirstKnown = false;

  constructor(sql: SetSql, progress: Pick<Progress, 'rulesVersion' | 'appliedIndex'>) {
    this.rows = new PageRows(localKinds.leasePage, sql, progress);
    this.progress = progress;
  }

  get unsavedCount(): number {
    return this.unsaved.size;
  }

  /** The earliest deadline, or null if there is no lease. */
  get nextDeadline(): number | null {
    if (!this.isInUse) return null;
    if (!this.isFirstKnown) this.first = this.page('', 1)[0]?.[0] ?? lastName;
    this.isFirstKnown = true;
    return this.first === lastName ? null : deadlineOf(this.first);
  }

  hasDue(time: number): boolean {
    if (!this.isInUse || this.first === lastName || deadlineOf(this.first) > time) return false;
    return (this.nextDeadline ?? latest) <= time;
  }

  isDue(id: string, time: number): boolean {
    return deadlineOf(id) <= time && this.find(id) !== null;
  }

  /** Returns the IDs of the first leases that are due. */
  due(time: number, limit: number): string[] {
    return this.page('', limit, time).map(([id]) => id);
  }

  find(id: string): FixedLease | null {
    if (id === '' || !this.isInUse || id < this.first) return null;
    const unsaved = this.unsaved.get(id);
    if (unsaved !== undefined) return unsaved;
    if (this.lastFound?.[0] === id) return this.lastFound;
    const stored = leaseIn(this.pageFor(id), id);
    this.lastFound = stored ?? this.lastFound;
    return stored;
  }

  /** Marks the record if its lease is fixed, so that the router can show its deadline. */
  mark(kv: KeyValue): KeyValue {
    if (kv.lease === 0n || !this.isInUse) return kv;
    const id = kv.lease.toString();
    if (this.pending.has(id) || this.find(id)) markFixed(kv);
    return kv;
  }

  /** Returns the first leases after an ID, or from the start for '', with deadlines up to `until`. */
  page(after: string, limit: number, until = latest): FixedLease[] {
    if (!this.isInUse) return [];
    const isWanted = (id: string) => id > after && deadlineOf(id) <= until;
    const leases: FixedLease[] = [];
    for (let from = after > this.first ? after : this.first; leases.length < limit;) {
      const page = this.pageFor(from);
      for (const line of linesOf(page.text)) {
        const id = idOf(line);
        if (leases.length < limit && isWanted(id) && !this.unsaved.has(id))
          leases.push(parse(line));
      }
      if (page.name === lastName || deadlineOf(page.name) > until) break;
      from = justAfter(page.name);
    }
    const last = leases[limit - 1]?.[0] ?? lastName;
    for (const lease of this.unsaved.values())
      if (lease && lease[0] < last && isWanted(lease[0])) leases.push(lease);
    return leases.sort(byId).slice(0, limit);
  }

  /** Adds or replaces a lease. */
  set(lease: FixedLease): void {
    const [id] = lease;
    this.unsaved.set(id, lease);
    this.changeCount += 1;
    if (id < this.first) this.first = id;
  }

  end(id: string): void {
    this.unsaved.set(id, null);
    this.changeCount += 1;
    if (id === this.first) this.isFirstKnown = false;
  }

  isInSnapshot(id: string, index: number): boolean {
    return leaseIn(this.readPage(id, index), id) !== null;
  }

  /** Like `page`, for the snapshot that was opened at `index`. */
  snapshotPage(index: number, after: string, limit: number): FixedLease[] {
    const leases: FixedLease[] = [];
    for (let name = after; name !== lastName && leases.length < limit;) {
      const page = this.readPage(justAfter(name), index);
      leases.push(
        ...linesOf(page.text)
          .map(parse)
          .filter(([id]) => id > after),
      );
      name = page.name;
    }
    return leases.slice(0, limit);
  }

  /** Must be called in the transaction that saves the progress. */
  save(snapshots: OpenSnapshots, retained: RetainedRows): void {
    if (this.unsaved.size === 0) return;
    const ids = [...this.unsaved.keys()].sort();
    for (let at = 0; at < ids.length;) {
      const page = this.pageFor(ids[at] as string);
      let { text } = page;
      const added: string[] = [];
      for (; at < ids.length && (ids[at] as string) <= page.name; at += 1) {
        const id = ids[at] as string;
        const lease = this.unsaved.get(id);
        text = text.replace(lineOf(text, id), '');
        if (lease) added.push(JSON.stringify(lease));
      }
      if (added.length > 0) text = this.split([...linesOf(text), ...added].sort());
      this.rows.replace(page, text || null, snapshots, retained);
    }
    this.unsaved.clear();
    this.cached = [];
    this.lastFound = null;
  }

  onSnapshotInstalled(): void {
    this.pending.clear();
    this.unsaved.clear();
    this.cached = [];
    this.lastFound = null;
    this.first = '';
    this.isFirstKnown = false;
    this.changeCount += 1;
  }

  /** A tenant that has never used a TTL runs no statement here. */
  private get isInUse(): boolean {
    return this.progress.rulesVersion >= deadlineRulesVersion;
  }

  /** Splits a page evenly if it has grown too large. Writes all parts but the last, and returns that. */
  private split(lines: string[]): string {
    let parts = lines.length > pageLeasesMax ? Math.ceil(lines.length / splitLeases) : 1;
    for (; parts > 1; parts -= 1) {
      const part = lines.splice(0, Math.ceil(lines.length / parts));
      this.rows.add(idOf(part.at(-1) as string), `${part.join('\n')}\n`);
    }
    return `${lines.join('\n')}\n`;
  }

  private pageFor(id: string): Page {
    const cached = this.cached.find(({ from, name }) => from <= id && id <= name);
    if (cached) return cached;
    const page = this.readPage(id, latest);
    if (this.cached.unshift(page) > Math.min(cachedPagesMin + this.unsaved.size, cachedPagesMax))
      this.cached.pop();
    return page;
  }

  /** Reads the page to which an ID belongs, as it was at a log index. */
  private readPage(id: string, index: number): Page {
    const { name, since, data: text } = this.rows.read(id, index);
    if (text === null) return { from: id, name, since, text: '' };
    const firstId = idOf(text);
    return { from: id < firstId ? id : firstId, name, since, text };
  }
}

function linesOf(text: string): string[] {
  return text.split('\n').slice(0, -1);
}

function idOf(line: string): string {
  return line.slice(2, line.indexOf('"', 2));
}

/** Returns '' if the lease is not in the page. No key can match, because JSON escapes its quotes. */
function lineOf(text: string, id: string): string {
  const at = text.indexOf(`["${id}"`);
  return at < 0 ? '' : text.slice(at, text.indexOf('\n', at) + 1);
}

function leaseIn({ text }: Page, id: string): FixedLease | null {
  const line = lineOf(text, id);
  return line === '' ? null : parse(line);
}

function parse(line: string): FixedLease {
  try {
    return JSON.parse(line);
  } catch {
    throw new DamagedRow('kv: a fixed lease cannot be decoded');
  }
}

/** A string that sorts between this ID and the next. */
function justAfter(id: string): string {
  return `${id}+`;
}

function byId(a: FixedLease, b: FixedLease): number {
  return a[0] < b[0] ? -1 : 1;
}
