/** The bindings and variables of the control plane. */

import type { DestinationVariables, Suffix } from '../backup/destination.ts';
import { isLocationHint, type LocationHint } from '../common/placement/location-hints.ts';
import { configOf } from '../common/settings/config.ts';
import type { GroupEnv } from '../group/env.ts';
import { isCluster } from '../group/env.ts';

/** The R2 buckets for the backups of tenants with a jurisdiction, such as BACKUPS_EU. */
type JurisdictionBuckets = { readonly [Name in `BACKUPS${Suffix}`]?: R2Bucket };

export interface ControlEnv extends GroupEnv, DestinationVariables, JurisdictionBuckets {
  /** Unlike the runtime's own `fetch`, this binding can reach private addresses. */
  readonly ALERTS?: Pick<Fetcher, 'fetch'>;
  readonly BACKUPS?: R2Bucket;
  /** A directory on the machine that runs the service. */
  readonly BACKUP_DIRECTORY?: Pick<Fetcher, 'fetch'>;
  /** Like `ALERTS`, for S3. */
  readonly BACKUP_NETWORK?: Pick<Fetcher, 'fetch'>;
}

/**
 * Whether a tenant's regions decide where its members go. A cluster of nodes only records them, and has no replicas.
 * A standalone server runs all objects in one process, but assigns their slots as Cloudflare does.
 */
export const placesByRegion = (env: GroupEnv): boolean => !isCluster(env);

/** Ignores names that are not regions. */
export function registryReplicas(env: ControlEnv): LocationHint[] {
  const names = placesByRegion(env) ? configOf(env).registryReplicas : null;
  return names ? [...new Set(names)].filter(isLocationHint) : [];
}
