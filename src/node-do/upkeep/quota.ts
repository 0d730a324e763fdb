/** Returns the tenant's own quota, or else the deployment's default. */

import { maxQuotaBytes } from '../../common/protocol/limits.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';

export function quotaBytesOf(
  { machine }: Pick<LocalMember, 'machine'>,
  { settings }: Platform,
): number {
  const wanted = machine.settings.quotaBytes;
  return wanted === 0 ? settings.quotaBytes : Math.min(wanted, maxQuotaBytes);
}
