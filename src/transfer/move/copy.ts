/**
 * Copies the old namespace, and ends the move. Each step reads what remains to be done from the tenant,
 * and writes only if that is unchanged, so any number of runs can be interrupted or overlap.
 */
import { dateMs, sleep } from '../../api/clock.ts';
import { maxBatchBytes, maxRequestBytes, maxTxnOps } from '../../api/limits.ts';
import { metadataKeyOf } from '../../client/adapters/metadata.ts';
import { serviceTime } from '../../client/adapters/service-clock.ts';
import type { Client, Operation } from '../../client/index.ts';
import { encodeKey } from '../../client/item.ts';
import type { Entry } from '../entry.ts';
import { matches, operationsOf, requestBytesOf, storedOf } from '../stored.ts';
import { endKeyOf, hasRevision, markerOf } from './state.ts';

export interface OldKey {
  readonly name: string;
  /** Seconds since the epoch. */
  readonly expiration?: number | undefined;
}

/** Returns null for a missing key. May truncate a value that is larger than a request. */
export type ReadOld = (name: string) => Promise<Pick<Entry, 'value' | 'metadata'> | null>;

/** `verify` also reads the keys that have been copied, and `plan` writes nothing. */
export type Pass = 'plan' | 'copy' | 'verify';

interface Step extends OldKey {
  /** The old value, once it has been read. */
  entry?: Entry | null;
  writes: number;
}

/** The value of a marker that the copy wrote together with its key. */
const copied = 'copied';
/** A key needs up to three operations. */
const batchKeysMax = Math.floor(maxTxnOps / 3);
/** A transaction may have room for only one key. */
const attemptsMax = 5 * batchKeysMax;
const concurrentBatches = 2;
/** A slow request could revive a key that expires this soon, so the move waits for it instead. */
const soonMs = 30_000;
const markersPerDelete = 1_000;

export class Move {
  /** The number of keys that the last pass has written, or would write. */
  written = 0;
  /** The keys that the last pass could not store. */
  skipped = new Set<string>();
  private lastExpiryMs = 0;
  private correctionMs = 0;
  /** A marker that was written before the last verification. A restore of an earlier state removes it. */
  private witness = '';
  private readonly db: Client;
  private readonly prefix: string;
  private readonly readOld: ReadOld;

  constructor(db: Client, prefix: string, readOld: ReadOld) {
    this.db = db;
    this.prefix = prefix;
    this.readOld = readOld;
  }

  async hasEnded(): Promise<boolean> {
    return (await this.db.get(endKeyOf(this.prefix))) !== null;
  }

  /** Returns whether a binding has written, or an earlier run has copied. */
  async hasBegun(): Promise<boolean> {
    const { items } = await this.db.list({ prefix: markerOf(this.prefix, '') }, { limit: 1 });
    return items.length > 0;
  }

  /** `onBatch` receives the number of keys that are done, and may throw to stop the pass. */
  async run(pass: Pass, keys: readonly OldKey[], onBatch: (done: number) => void): Promise<void> {
    if (pass !== 'plan' && keys.some(({ expiration }) => expiration))
      this.correctionMs = (await serviceTime(this.db, `${this.prefix}\0move/clock`, {})) - dateMs();
    if (pass === 'verify') {
      this.witness = markerOf(this.prefix, `\0${crypto.randomUUID()}`);
      const then = [{ type: 'put', key: this.witness, value: '' }] as const;
      await this.db.txn({ compare: [hasRevision(endKeyOf(this.prefix))], then });
    }
    [this.written, this.skipped] = [0, new Set()];
    let [next, done] = [0, 0];
    const errors: unknown[] = [];
    const work = async () => {
      while (next < keys.length && errors.length === 0) {
        const batch = keys.slice(next, next + batchKeysMax);
        next += batch.length;
        await this.settle(pass, batch);
        done += batch.length;
        onBatch(done);
      }
    };
    await Promise.all(
      Array.from({ length: concurrentBatches }, () => work().catch((error) => errors.push(error))),
    );
    if (errors.length > 0) throw errors[0];
  }

  /** Call this after a `verify` pass that wrote nothing. */
  async end(): Promise<void> {
    while (this.nowMs < this.lastExpiryMs) await sleep(100);
    const end = { type: 'put', key: endKeyOf(this.prefix), value: '' } as const;
    await this.db.txn({ compare: [hasRevision(this.witness)], else: [end] }, { once: true });
    if (!(await this.hasEnded()))
      throw new Error('the verified keys have been deleted, or an earlier state has been restored');
  }

  /** Call this only after the end. A write can change only so many keys, so this takes several. */
  async removeMarkers(): Promise<void> {
    const prefix = markerOf(this.prefix, '');
    for (;;) {
      const { items } = await this.db.list({ prefix }, { limit: markersPerDelete, keysOnly: true });
      const last = items.at(-1);
      if (!last) return;
      await this.db.delete({ start: prefix, end: `${last.key}\0` });
    }
  }

  /** Writes and reads back until no key of the batch needs a write. */
  private async settle(pass: Pass, batch: readonly OldKey[]): Promise<void> {
    let steps: Step[] = batch.map((key) => ({ ...key, writes: 0 }));
    for (let attempt = 0; attempt < attemptsMax; attempt += 1) {
      const due = await this.findDue(pass, steps);
      steps = due.map(({ step }) => step);
      if (pass === 'plan') this.written += steps.filter(({ entry }) => entry).length;
      if (pass === 'plan' || due.length === 0) return;
      let bytes = 0;
      const sent = due.filter(({ step: { entry } }, index) => {
        bytes += entry ? bytesToCopy(entry) : 0;
        return index === 0 || bytes <= maxBatchBytes;
      });
      const compare = [hasRevision(endKeyOf(this.prefix)), ...sent.flatMap((one) => one.compare)];
      const then = sent.flatMap(({ step: { name, entry } }): Operation[] => [
        { type: 'put', key: markerOf(this.prefix, name), value: entry ? copied : '' },
        ...(entry ? operationsOf(entry, false, this.nowMs) : []),
      ]);
      if (!(await this.db.txn({ compare, then })).succeeded) continue;
      for (const { step } of sent) if (step.writes++ === 0 && step.entry) this.written += 1;
    }
    throw new Error('other clients keep changing the same keys');
  }

  /** Returns the steps that need a write, each with the condition that its key is still as it was read. */
  private async findDue(pass: Pass, steps: readonly Step[]) {
    const { db, prefix } = this;
    const keysOf = (name: string) =>
      [prefix + name, metadataKeyOf(prefix + name), markerOf(prefix, name)] as const;
    const keys = steps.flatMap(({ name }) => keysOf(name));
    const [end, ...items] = await db.getMany([endKeyOf(prefix), ...keys]);
    if (end) return [];
    const checked = steps.map(async (step, index) => {
      const [item, companion, marker] = items.slice(3 * index, 3 * index + 3);
      const [key, , markerKey] = keysOf(step.name);
      const compare = [hasRevision(key, item?.revision), hasRevision(markerKey, marker?.revision)];
      // Another client's value wins. It gets a marker, so that the old one cannot return later.
      if (item && !marker) return { step: { ...step, entry: null }, compare };
      const isCopy = marker?.text() === copied && marker.revision === item?.revision;
      if (marker && !(isCopy && (pass === 'verify' || step.entry))) return [];
      step.entry ??= await this.read(pass, step);
      const { entry, writes } = step;
      if (!entry) return [];
      // A slow request postpones a deadline. That is corrected twice, and then accepted.
      const mode = writes === 1 || writes === 2 ? 'exact' : 'resumed';
      if (item && matches(entry, storedOf(item, companion), mode, this.nowMs)) return [];
      if (item || (entry.expiresAtMs ?? Infinity) > this.nowMs + soonMs) return { step, compare };
      this.lastExpiryMs = Math.max(this.lastExpiryMs, entry.expiresAtMs ?? 0);
      return [];
    });
    return (await Promise.all(checked)).flat();
  }

  private get nowMs(): number {
    return dateMs() + this.correctionMs;
  }

  private async read(pass: Pass, { name, expiration }: OldKey): Promise<Entry | null> {
    const found = await this.readOld(name);
    const expiresAtMs = expiration === undefined ? undefined : expiration * 1_000;
    if (!found && pass === 'verify' && (expiresAtMs ?? Infinity) > this.nowMs + soonMs)
      throw new Error(
        `the old namespace lists ${JSON.stringify(name)} but returns no value; wait a minute for its caches, or delete the key through the binding`,
      );
    if (!found) return null;
    const entry = { ...found, key: encodeKey(this.prefix + name), expiresAtMs };
    if (bytesToCopy(entry) <= maxRequestBytes && !name.includes('\0')) return entry;
    this.skipped.add(name);
    return null;
  }
}

/** The marker and the comparisons take less room than two more entries without a value. */
const bytesToCopy = (entry: Entry) =>
  requestBytesOf(entry) + 2 * requestBytesOf({ key: entry.key, value: new Uint8Array() });
