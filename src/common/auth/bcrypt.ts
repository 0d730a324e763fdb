/** Password hashes that were imported from etcd, such as `$2a$10$…`. */

/**
 * The highest cost that a login verifies. etcd's default is 10, which takes about 0.1 s of CPU time, and each
 * step doubles that. etcd allows 31, which would keep a router busy for days.
 */
export const bcryptCostMax = 14;

/** Returns null if the string is not a bcrypt hash. */
export function bcryptCostOf(hash: string): number | null {
  const [, cost] = /^\$2[aby]\$(0[4-9]|[12]\d|3[01])\$[./A-Za-z0-9]{53}$/.exec(hash) ?? [];
  return cost === undefined ? null : Number(cost);
}

export function isVerifiableBcrypt(hash: string): boolean {
  return (bcryptCostOf(hash) ?? Number.POSITIVE_INFINITY) <= bcryptCostMax;
}
