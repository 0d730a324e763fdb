/** The result of an operation: its response, or the name of an etcd error. */
import type { EtcdErrorName } from '../../common/protocol/errors.ts';

export type Outcome<T> =
  | { readonly ok: true; readonly response: T }
  | { readonly ok: false; readonly error: EtcdErrorName };

export function failure(error: EtcdErrorName): {
  readonly ok: false;
  readonly error: EtcdErrorName;
} {
  return { ok: false, error };
}
