/** Changes that give a key a deadline, and the words with which a preview describes its expiry. */
import type { Operation } from '../../../../client/index.ts';
import type { Entry } from '../../../../src/transfer/entry.ts';
import { deletionOf, operationsOf } from '../../../../src/transfer/stored.ts';
import { nameToBytes } from '../../../core/names.ts';
import { formatTimestamp, pluralize } from '../../../shared/text.ts';
import type { Item } from '../state/wire.ts';
import { leaseAfter, type Mutation } from './steps.ts';

export const deadlineOf = ({ expiresAt }: Item): number | undefined =>
  expiresAt === undefined ? undefined : Date.parse(expiresAt);

/** Writes `entry` with its own expiry and metadata, in place of `before` and `oldMetadata`. */
export function replacement(
  name: string,
  entry: Entry,
  before: Item | null,
  oldMetadata?: unknown,
): Mutation {
  const metadataNote =
    entry.metadata !== undefined
      ? 'with metadata'
      : oldMetadata !== undefined && 'loses its metadata';
  return {
    name,
    before,
    after: entry.value,
    expiresAtMs: entry.expiresAtMs,
    attributes: {
      note: [deadlineNote(entry, before), metadataNote].filter(Boolean).join(', '),
      write: (nowMs) => operationsOf(entry, !before, nowMs),
      undo: (nowMs) => (before ? restoreOf(before, oldMetadata, nowMs) : deletionOf(entry.key)),
    },
  };
}

function restoreOf(item: Item, metadata: unknown, nowMs: number): Operation[] {
  const { name, bytes, lease, expiresAt } = item;
  const value = bytes ?? new Uint8Array();
  const entry = { key: nameToBytes(name), value, metadata, expiresAtMs: deadlineOf(item) };
  return operationsOf(entry, false, nowMs).map((operation) =>
    lease && !expiresAt && operation.type === 'put' ? { ...operation, lease } : operation,
  );
}

function deadlineNote({ expiresAtMs, ttlMs }: Entry, before: Item | null): string {
  if (ttlMs) return `expires after ${pluralize(ttlMs / 1_000, 'second')}`;
  if (expiresAtMs) return `expires ${formatTimestamp(expiresAtMs)}`;
  return before?.lease ? 'no longer expires' : '';
}

/** Describes the expiry and the metadata that a key has after a change. Empty if it has neither. */
export function attributesNote(mutation: Mutation): string {
  const { before, after, attributes, companion } = mutation;
  if (attributes) return attributes.note;
  if (!after) return '';
  const expiry = leaseAfter(mutation) ? 'keeps its expiry' : before?.lease && 'no longer expires';
  const metadata = companion && (companion.after ? 'with metadata' : 'loses its metadata');
  return [expiry, metadata].filter(Boolean).join(', ');
}

/** Creates a key, which expires at `expiresAtMs` unless that time has passed. */
export function creation(
  name: string,
  after: Uint8Array | null,
  metadata: unknown,
  expiresAtMs = 0,
): Mutation {
  if (!after || expiresAtMs <= Date.now()) return { name, before: null, after, metadata };
  const key = nameToBytes(name);
  return replacement(
    name,
    { key, value: after, expiresAtMs, metadata: metadata ?? undefined },
    null,
  );
}

/** A deleted key gets its deadline as a new TTL, because its lease may have ended. */
export const recreation = (old: Item, after: Uint8Array | null, metadata: unknown): Mutation =>
  creation(old.name, after, metadata, deadlineOf(old));

/** Says when a `recreation` expires. Empty if the old key did not expire. */
export function recreationNote(old: Item): string {
  const deadlineMs = deadlineOf(old) ?? 0;
  if (deadlineMs > Date.now()) return `It will expire ${formatTimestamp(deadlineMs)}, as before.`;
  return old.lease ? 'It had an expiry, but will never expire once it is written again.' : '';
}
