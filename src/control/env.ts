/** The bindings and variables of the control plane. */

import type { DestinationVariables, Suffix } from '../backup/destination.ts';
import { nodeList } from '../common/cluster/node-list.ts';
import type { NodesEnv } from '../common/cluster/nodes.ts';
import { isLocationHint, type LocationHint } from '../common/placement/location-hints.ts';
import { configOf } from '../common/settings/config.ts';
import type { GroupEnv } from '../group/env.ts';

/** The R2 buckets for the backups of tenants with a jurisdiction, such as BACKUPS_EU. */
type JurisdictionBuckets = { readonly [Name in `BACKUPS${Suffix}`]?: R2Bucket };

export interface ControlEnv extends GroupEnv, NodesEnv, DestinationVariables, JurisdictionBuckets {
  /** Unlike the runtime's own `fetch`, this binding can reach private addresses. */
  readonly ALERTS?: Pick<Fetcher, 'fetch'>;
  readonly BACKUPS?: R2Bucket;
  /** A directory on the machine that runs the service. */
  readonly BACKUP_DIRECTORY?: Pick<Fetcher, 'fetch'>;
  /** Like `ALERTS`, for S3. */
  readonly BACKUP_NETWORK?: Pick<Fetcher, 'fetch'>;
}

/** Ignores names that are not regions. A cluster of nodes has no regions, and so no replicas. */
export function registryReplicas(env: ControlEnv): LocationHint[] {
  const names = nodeList(env) === null ? configOf(env).registryReplicas : null;
  return names ? [...new Set(names)].filter(isLocationHint) : [];
}
