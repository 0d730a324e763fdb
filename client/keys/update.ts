/**
 * Reads a key, and writes it back if it has not changed. Another tenant of the same name may have the same
 * revision, so the write also names the tenant that was read. Both requests are transactions, whose bodies
 * carry the tenant's ID, because a gateway may drop headers. The key keeps its Workers KV metadata, if the caller
 * may read and write that too.
 */

import { metadataKeyOf, metadataOf, writesOf } from '../adapters/metadata.ts';
import { invalid, isCode, QuorateError } from '../errors.ts';
import { textOf, textOrCopy } from '../transaction/keys.ts';
import type { TurnOptions } from '../transaction/turn-hint.ts';
import { Turns } from '../transaction/turns.ts';
import type { Calls } from '../transport/calls.ts';
import { deadline, type Limits, within } from '../transport/deadline.ts';
import { parse } from '../transport/shape.ts';
import { conflictPauseMs, type Duration, msOf, nowMs, pause } from '../util/time.ts';
import { busyAdvice } from './conflict.ts';
import {
  documentOf,
  encodeKey,
  encodeValue,
  Item,
  inexactNumbersIn,
  isBinary,
  type Key,
  refuseLarge,
  valueBytesMax,
} from './item.ts';
import { plain } from './parts.ts';
import { type Body, encodeForSchema } from './read-back.ts';
import type { Schema } from './schema.ts';
import type { Operation, Txn, WireTxnResult } from './txn.ts';
import { itemOf } from './typed.ts';
import { encodeTyped } from './typed-write.ts';

/** The key, on a client or a lock. */
export interface UpdateTarget {
  readonly calls: Calls;
  readonly key: Key;
  send(txn: Txn & { readonly tenant_id?: string }, turn: TurnOptions): Promise<WireTxnResult>;
}

interface Edit {
  readonly change: (value: unknown) => unknown;
  readonly as: 'json' | 'text';
  readonly schema: Schema<unknown> | undefined;
  /** Undefined keeps the key's lease, and null removes it. */
  readonly ttl: Duration | null | undefined;
}

/** The most time that is kept for the next write. One that took longer has met an outage. */
const reserveMsMax = 2_500;

export async function update(target: UpdateTarget, edit: Edit, limits: Limits): Promise<unknown> {
  const turns = new Turns(target.calls, limits);
  try {
    return await updateInTurns(target, edit, limits, turns);
  } finally {
    await turns.giveUp();
  }
}

async function updateInTurns(
  target: UpdateTarget,
  edit: Edit,
  limits: Limits,
  turns: Turns,
): Promise<unknown> {
  const { key } = target;
  const name = textOrCopy(encodeKey(key));
  const keys = typeof name === 'string' ? [key, metadataKeyOf(name)] : [key];
  // A role may grant a single key, without its companion.
  const dropsCompanion = (error: unknown) =>
    isCode(error, 'permission-denied') && keys.length > 1 && keys.pop();
  const read = (turn: TurnOptions): Promise<WireTxnResult> => {
    const then = keys.map((key) => ({ type: 'get', key }) as const);
    return target
      .send({ then }, turn)
      .catch((error) => (dropsCompanion(error) ? read(turn) : Promise.reject(error)));
  };
  let lost: QuorateError | undefined;
  let reserveMs = 0;
  let lastWriteMs = 0;
  // A write that runs out of time has an unknown outcome, so another attempt needs time to spare.
  const needTime = (ms: number) => {
    if (lost && nowMs() + ms >= limits[deadline]) throw lost;
  };
  for (let conflicts = 1; ; conflicts++) {
    const startedMs = nowMs() - turns.waitedMs;
    const { results, tenant_id } = await turns.read(1, read);
    const readMs = nowMs() - turns.waitedMs - startedMs;
    const [item = null, companion] = results.map((each) =>
      each.type === 'get' && each.item ? new Item(each.item) : null,
    );
    const { value, body } = await within(limits, apply(edit, key, item));
    if (body === undefined) return value;
    needTime(reserveMs);
    const sentMs = nowMs();
    const write = (steps: readonly Operation[]): Promise<boolean> =>
      target
        .send({ ...replacement(key, item, body, edit.ttl, steps), tenant_id }, turns.commit())
        .then(
          ({ succeeded }) => succeeded,
          (error) => {
            if (error?.outcome === 'unknown') throw error;
            if (steps.length > 0 && dropsCompanion(error)) return write([]);
            if (isCode(error, 'tenant-replaced')) return false;
            throw error;
          },
        );
    const isWritten = await write(
      item && companion ? keepMetadata(item, companion, body, edit.ttl) : [],
    );
    if (isWritten) return value;
    lost = keptChanging(textOf(key));
    // One slow write may have stalled, but two show that the key is busy and the next may be slower still.
    const writeMs = nowMs() - sentMs;
    reserveMs = Math.min(
      reserveMsMax,
      Math.max(1.25 * writeMs, 2 * Math.min(writeMs, lastWriteMs)),
    );
    lastWriteMs = writeMs;
    turns.lose(nowMs() - turns.waitedMs - startedMs);
    const waitMs = conflictPauseMs(conflicts);
    needTime(waitMs + reserveMs + Math.min(readMs, reserveMs / 2));
    await pause(waitMs, limits.signal);
  }
}

/** Returns the transaction that writes the key if it still has this item. */
function replacement(
  key: Key,
  item: Item | null,
  value: Body,
  ttl: Edit['ttl'],
  more: readonly Operation[],
): Txn {
  refuseLarge(value, valueBytesMax, 'value-too-large');
  // Naming the lease would require permission to write all the other keys of that lease.
  const lease = item?.lease && ttl === undefined ? 'keep' : undefined;
  const then = [{ type: 'put', key, value, lease, ttl: ttl ?? undefined }, ...more] as const;
  return { compare: [{ key, target: 'mod_revision', value: item?.revision ?? 0 }], then };
}

/** Returns the step that attaches the item's metadata, if it has any, to the new value. */
function keepMetadata(item: Item, companion: Item, body: Body, ttl: Edit['ttl']): Operation[] {
  const metadata = metadataOf(item, companion);
  if (metadata === null) return [];
  const value = typeof body === 'string' ? new TextEncoder().encode(body) : body;
  const expiresInMs = ttl ? msOf(ttl) : undefined;
  const [, step] = writesOf({ key: item.key, value, metadata, expiresInMs });
  return [companion.lease && ttl === undefined ? ({ ...step, lease: 'keep' } as Operation) : step];
}

function keptChanging(key: string): QuorateError {
  const code = 'precondition-failed';
  const message = `${code}: ${key} kept changing${busyAdvice}`;
  return new QuorateError({ code, status: 412, message, details: { key } });
}

/** Returns no body if nothing is to be written. */
async function apply(
  { change, as, schema }: Edit,
  key: Key,
  item: Item | null,
): Promise<{ value: unknown; body?: Body }> {
  const stored = async () => (item ? editable(item, as, schema) : undefined);
  const old = await stored();
  const reading = schema && item ? { item, schema, seen: plain(old) } : undefined;
  const next = await change(old);
  // `change` may have modified its argument.
  if (next === undefined) return { value: await stored() };
  if (schema) {
    const what = `the value of ${key}`;
    return encodeTyped(schema, next, encodeForSchema(next, what), what, reading);
  }
  const isText = as === 'json' && typeof next === 'string';
  const body = isText ? JSON.stringify(next) : encodeValue(next, `the new value of ${key}`);
  return { value: next, body };
}

/** Throws if writing the value back would change parts of it that the caller did not touch. */
async function editable(item: Item, as: 'json' | 'text', schema?: Schema<unknown>) {
  const text = as === 'json' ? documentOf(item) : item.text();
  if (!schema && isBinary(item))
    throw invalid(`the value of ${item.key} is not UTF-8; use get() and put() with bytes`);
  if (!schema && as === 'text') return text;
  const value = schema && (await itemOf(item.toJSON(), schema)).value;
  const isJson = parse(text) !== undefined;
  if (!schema && !isJson)
    throw invalid(
      `the value of ${item.key} is not JSON; to update plain text, pass { as: 'text' }`,
    );
  const isInexact = isJson && inexactNumbersIn(text).length > 0;
  if (isInexact && !ArrayBuffer.isView(value))
    throw invalid(`${item.key} contains a number that JavaScript would round; use as: 'text'`);
  return schema ? value : item.json();
}
