/** Lets `quorate move-kv` read the Workers KV namespace that is being moved. Nothing writes to it. */
import { configOf } from '../../api/config.ts';
import type { RouterEnv } from '../env.ts';
import { type Call, json } from '../routing/call.ts';
import { Refusal } from '../routing/problems.ts';

/** Returns null unless the operator has named a destination. */
export function moveOf(env: RouterEnv) {
  const [bound, to] = [env.QUORATE_OLD_KV, configOf(env).oldKvTo];
  if (!to) return null;
  const [tenant = '', ...prefix] = to.split('/');
  // Without the namespace, its keys must not look as if they did not exist.
  const old = () => bound ?? incomplete();
  return { old, tenant, prefix: prefix.join('/') };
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

/** Streams the value, which can be 25 MiB. */
export async function readOldValue(call: Call, name: string | null): Promise<Response> {
  const { old, tenant, prefix } = moveOf(call.env) ?? incomplete();
  if (!name) throw new Refusal('bad-request', 'name is required');
  const { value, metadata } = await old().getWithMetadata(name, 'stream').catch(unavailable);
  const headers = {
    ...noStore,
    'content-type': 'application/octet-stream',
    'kv-destination': encodeURIComponent(`${tenant}/${prefix}`),
    'kv-metadata': encodeURIComponent(JSON.stringify(metadata)),
  };
  return new Response(value, { status: value === null ? 204 : 200, headers });
}
