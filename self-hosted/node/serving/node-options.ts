import type { Certificates } from '../../../cli/system/certificates.ts';
import type { Node } from './cluster-file.ts';

/** The cluster options that a node is started with. */
export interface NodeOptions {
  readonly name: string;
  readonly token: string;
  /**
   * Set if no token was given. As in etcd, the node then adopts the token of the existing cluster.
   */
  readonly takesToken?: boolean;
  /** Sorted by name. */
  readonly nodes: readonly Node[];
  /** The address on which this node listens for its peers. */
  readonly host: string;
  readonly port: number;
  /** Undefined if the founder is to generate the secret. */
  readonly secret: string | undefined;
  /** Null if nodes communicate over plain HTTP. */
  readonly tls: Certificates | null;
  /** Returns the newest valid contents of the files that `tls` was read from. */
  readonly currentTls?: () => Certificates | null;
  /** Set if the cluster is already running, and this node has been added to it. */
  readonly isJoining?: boolean;
}
