import { registryExists } from '../../control/registry.ts';
import { dropKey, keyNumbers, rotateKeys } from '../auth/token-keys.ts';
import { type Call, json } from '../routing/call.ts';
import { problem, Refusal } from '../routing/problems.ts';

/** `signs` is the key that signs new tokens. It is null until the first token creates a key. */

export async function addTokenKey(call: Call): Promise<Response> {
  const added = await rotateKeys(call);
  if (added === null)
    return problem('bad-request', 'there are too many signing keys; delete old ones first');
  return keysResponse(call, 201);
}

export async function listTokenKeys(call: Call): Promise<Response> {
  return keysResponse(call, 200);
}

export async function dropTokenKey(call: Call, keyId: string): Promise<Response> {
  const keys = (await registryExists(call)) ? await keyNumbers(call) : [];
  const id = /^\d{1,9}$/.test(keyId) ? Number(keyId) : Number.NaN;
  if (!keys.includes(id))
    return problem('token-not-found', `signing key ${keyId.slice(0, 80)} does not exist`);
  if (id === keys.at(-1))
    throw new Refusal(
      'bad-request',
      `key ${id} is the current signing key; add a new key before deleting it`,
    );
  await dropKey(call, id);
  return keysResponse(call, 200);
}

async function keysResponse(call: Call, status: number): Promise<Response> {
  const keys = await keyNumbers(call);
  return json({ keys, signs: keys.at(-1) ?? null }, {}, status);
}
