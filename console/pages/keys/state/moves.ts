/** Loads the warnings about moves from Workers KV that had not ended at a revision. */
import type { V1 } from '../../../../src/common/responses/v1.ts';
import { nameToBytes } from '../../../core/names.ts';
import { baseOf, call } from '../../../core/service.ts';
import { percentEncode } from './wire.ts';

export async function moveWarnings(tenant: string, path: string, at?: number): Promise<string[]> {
  const query = `prefix=${percentEncode(nameToBytes(path))}${at ? `&at=${at}` : ''}`;
  const { moves } = await call<V1['moves']>(`${baseOf(tenant)}/v1/moves?${query}`);
  return moves.map(({ detail }) => detail);
}
