/** A store's methods. Each sends one request of `/v1`. */

import { requestJson } from '../../client/request-json.ts';
import { encodeOptions, optionsOf, toKey64, valueBody } from './arguments.ts';
import {
  type Counter,
  type Deleted,
  type IncrementOperation,
  type Item,
  type Operation,
  type OwnStore,
  type Page,
  type Put,
  type Store,
  StoreError,
  type Txn,
  type TxnAnswer,
} from './types.ts';

export function storeMethods(send: OwnStore['fetch']): Store {
  async function callJson(
    method: string,
    path: string,
    options: object,
    body?: string | Uint8Array,
  ) {
    const { headers, query } = encodeOptions(options);
    const init = { method, headers, ...(body === undefined ? {} : { body }) };
    const response = await send(`http://quorate${path}?${query}`, init);
    const result: unknown = JSON.parse(await response.text());
    if (!response.ok) throw new StoreError(result as ConstructorParameters<typeof StoreError>[0]);
    return result;
  }

  const callKey = async (
    method: string,
    key: string | Uint8Array,
    options?: object,
    body?: string | Uint8Array,
  ) =>
    callJson(
      method,
      '/v1/kv',
      { ...optionsOf(method.toLowerCase(), options), key64: toKey64(key) },
      body,
    );

  return {
    get: (key, options) =>
      callKey('GET', key, options).catch((error) => {
        if (error instanceof StoreError && error.code === 'key-not-found') return null;
        throw error;
      }) as Promise<Item | null>,
    put: (key, value, options) => callKey('PUT', key, options, valueBody(value)) as Promise<Put>,
    delete: (key, options) => callKey('DELETE', key, options) as Promise<Deleted>,
    increment: async (key, given) => {
      const { by, ttl, min, max, ...options } = optionsOf('increment', given);
      const query = { ...options, key64: toKey64(key) };
      const body = requestJson({ by, ttl, min, max });
      return (await callJson('POST', '/v1/increment', query, body)) as Counter;
    },
    list: (options) => callJson('GET', '/v1/kv', optionsOf('list', options)) as Promise<Page>,
    txn: (txn: Txn<Operation | IncrementOperation>, options?: object) =>
      callJson(
        'POST',
        '/v1/txn',
        optionsOf('txn', options),
        requestJson(txn),
      ) as Promise<TxnAnswer>,
  };
}
