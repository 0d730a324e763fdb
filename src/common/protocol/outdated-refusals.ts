import type { EtcdErrorName } from './errors.ts';

/** A deletion is not among these, so that the router finds the successor even if the group has no quorum. */
const accessErrors: ReadonlySet<EtcdErrorName | null> = new Set<EtcdErrorName>([
  'InvalidAuthToken',
  'PermissionDenied',
  'TenantCopying',
  'TenantMigrating',
  'TenantSuspended',
  'UserEmpty',
]);

/**
 * Whether a member must catch up before this refusal counts. Clients do not retry it, and a member that lags may
 * not know yet of a new token, a granted role or a lifted suspension. None of these changes the revision.
 */
export const mayBeOutdated = (refusal: EtcdErrorName | null): boolean => accessErrors.has(refusal);
