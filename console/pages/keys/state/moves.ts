/** Loads the warnings about moves from Workers KV that had not ended at a revision. */

import type { V1 } from '../../../../src/common/protocol/responses/v1.ts';
import { nameToBytes } from '../../../core/names.ts';
import { currentView } from '../../../core/route.ts';
import { baseOf, call } from '../../../core/service.ts';
import { confirmAction } from '../../../shared/confirm.tsx';
import { isSameTenant } from '../../../shared/same-tenant.ts';
import { percentEncode } from './wire.ts';

export async function moveWarnings(tenant: string, path: string, at?: number): Promise<string[]> {
  const query = `prefix=${percentEncode(nameToBytes(path))}${at ? `&at=${at}` : ''}`;
  const { moves } = await call<V1['moves']>(`${baseOf(tenant)}/v1/moves?${query}`);
  return moves.map(({ detail }) => detail);
}

/** Returns true if the tenant is still the one shown, and the download will have all keys or the user accepts that it won't. */
export async function mayDownload(tenant: string, path = '', at?: number): Promise<boolean> {
  const origin = currentView();
  const [move] = await moveWarnings(tenant, path, at);
  if (move === undefined) return isSameTenant(tenant, 'Nothing was downloaded');
  return confirmAction(
    {
      action: 'Download an incomplete file',
      detail: `Keys will be missing: ${move}.`,
    },
    origin,
  );
}
