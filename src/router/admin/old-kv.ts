/** Lets `quorate move-kv` read the Workers KV namespace that is being moved. Nothing writes to it. */
import * as v from 'valibot';
import { parseDestination, readCapped } from '../../common/keys/kv-move.ts';
import { configOf } from '../../common/settings/config.ts';
import type { RouterEnv } from '../env.ts';
import { type Call, json } from '../routing/call.ts';
import { Refusal } from '../routing/problems.ts';

/** Returns null unless the operator has named a destination. */
export function moveOf(env: RouterEnv) {
  const to = parseDestination(configOf(env).oldKvTo);
  // Without the namespace, its keys must not look as if they did not exist.
  return to && { ...to, old: () => env.QUORATE_OLD_KV ?? incomplete() };
}

function incomplete(): never {
  throw new Refusal(
    'bad-request',
    'a move needs the KV binding QUORATE_OLD_KV, and QUORATE_OLD_KV_TO set to TENANT or TENANT/PREFIX',
  );
}

const noStore = { 'cache-control': 'no-store' };

function unavailable(error: unknown): never {
  throw new Refusal('not-ready', `the old namespace cannot be read: ${error}`);
}

export async function listOldKeys(call: Call, cursor: string | null): Promise<Response> {
  const { old, tenant, prefix } = moveOf(call.env) ?? incomplete();
  const page = await old().list({ cursor }).catch(unavailable);
  const keys = page.keys.map(({ name, expiration }) => ({ name, expiration }));
  const next = page.list_complete ? null : page.cursor;
  return json({ tenant, prefix, keys, next_cursor: next }, noStore);
}

const valueHeaders = (tenant: string, prefix: string) => ({
  ...noStore,
  'content-type': 'application/octet-stream',
  'kv-destination': encodeURIComponent(`${tenant}/${prefix}`),
});

export const oldValuesBody = v.strictObject({
  names: v.pipe(v.array(v.pipe(v.string(), v.nonEmpty())), v.maxLength(100)),
});
/** A Worker can wait for six responses at a time. */
const concurrentReads = 6;
/** No further reads start once a response has this size. */
const responseBytes = 1024 * 1024;

/** Reads each key by itself, because Workers KV's bulk get is not meant for binary values. */
export async function readOldValues(call: Call, names: string[]): Promise<Response> {
  const { old, tenant, prefix } = moveOf(call.env) ?? incomplete();
  const namespace = old();
  async function read(name: string) {
    const { value, metadata } = await namespace.getWithMetadata(name, 'stream');
    return value && { ...(await readCapped(value)), metadata };
  }
  const values: Awaited<ReturnType<typeof read>>[] = [];
  for (let size = 0; values.length < names.length && size < responseBytes;) {
    const next = names.slice(values.length, values.length + concurrentReads);
    values.push(...(await Promise.all(next.map(read)).catch(unavailable)));
    size = values.reduce((sum, value) => sum + (value?.size ?? 0), 0);
  }
  const index = values.map((value) => value && { size: value.size, metadata: value.metadata });
  const parts = [`${JSON.stringify(index)}\n`, ...values.flatMap((value) => value?.chunks ?? [])];
  return new Response(new Blob(parts), { headers: valueHeaders(tenant, prefix) });
}

/** Streams the value, which can be 25 MiB. */
export async function readOldValue(call: Call, name: string | null): Promise<Response> {
  const { old, tenant, prefix } = moveOf(call.env) ?? incomplete();
  if (!name) throw new Refusal('bad-request', 'name is required');
  const { value, metadata } = await old().getWithMetadata(name, 'stream').catch(unavailable);
  const headers = {
    ...valueHeaders(tenant, prefix),
    'kv-metadata': encodeURIComponent(JSON.stringify(metadata)),
  };
  return new Response(value, { status: value === null ? 204 : 200, headers });
}
