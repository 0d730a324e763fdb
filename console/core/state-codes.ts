/** The error codes after which the banner checks the tenant's state. */
export const stateCodes = [
  'no-leader',
  'not-ready',
  'request-timeout',
  'commit-timeout',
  'space-quota',
  'disk-full',
  'tenant-suspended',
  'tenant-migrating',
];
