/** /admin/token-keys: the keys that sign the texts of tokens can be changed while tokens are in use. */
import * as v from 'valibot';
import { exists } from '../../control/registry.ts';
import { dropKey, keyNumbers, rotateKeys } from '../auth/token-keys.ts';
import { type Call, json } from '../rest/call.ts';
import { problem, Refusal } from '../rest/problems.ts';

const number = v.pipe(v.number(), v.safeInteger(), v.minValue(1));
/** `signs`: the key of new tokens; null: the first token makes one. */
export const tokenKeysSchema = v.strictObject({ keys: v.array(number), signs: v.nullable(number) });

export async function addTokenKey(call: Call): Promise<Response> {
  const added = await rotateKeys(call);
  if (added === null)
    return problem('bad-request', 'there are too many signing keys; delete old ones first');
  return shown(call, 201);
}

export async function listTokenKeys(call: Call): Promise<Response> {
  return shown(call, 200);
}

export async function dropTokenKey(call: Call, named: string): Promise<Response> {
  const keys = (await exists(call)) ? await keyNumbers(call) : [];
  const id = /^\d{1,9}$/.test(named) ? Number(named) : Number.NaN;
  if (!keys.includes(id))
    return problem('token-not-found', `signing key ${named.slice(0, 80)} does not exist`);
  if (id === keys.at(-1))
    throw new Refusal(
      'bad-request',
      `key ${id} is the current signing key; add a new key before deleting it`,
    );
  await dropKey(call, id);
  return shown(call, 200);
}

async function shown(call: Call, status: number): Promise<Response> {
  const keys = await keyNumbers(call);
  return json({ keys, signs: keys.at(-1) ?? null }, { 'cache-control': 'no-store' }, status);
}
