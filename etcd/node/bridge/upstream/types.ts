/** The settings of the target service, and the interface for unary calls to it. */

import type { SecureContext } from 'node:tls';
import type { CallContext } from '../common/call-context.ts';
import type { FileLimit, FrameDoor } from '../common/local-server.ts';

export interface Target {
  /** The URL of the service, without a path. */
  readonly url: string;
  /** The URLs of the service's other nodes, to fail over to. */
  readonly otherUrls?: readonly string[];
  /** If undefined, the bridge presents no client certificate and trusts Node.js's default CAs. */
  readonly tls?: () => SecureContext;
  /** A Unix socket to connect to instead of the URL's host. */
  readonly socketPath?: string;
  /** Whether the service was started together with the bridge. */
  readonly isOwn?: boolean;
  /** Admits connections to such a service. */
  readonly files?: FileLimit;
  readonly frameDoor?: () => FrameDoor | null;
  /** Null selects the default tenant. */
  readonly tenant: string | null;
  /** --client-cert-tenant: each client's certificate selects its tenant. */
  readonly selectsTenants?: boolean;
  /**
   * The deployment's secret. Null if the target requires none, or if every client sends its own.
   */
  readonly token: string | null;
  /** The interval of `progress_notify` reports. If undefined, the service's default applies. */
  readonly progressNotifyMs?: number;
  /** The file that the Snapshot call returns. Default: Quorate's. */
  readonly snapshotFormat?: 'quorate' | 'etcd';
}

/** Sends unary calls. */
export interface Unary {
  /** Returns the response message. Throws CallFailed. */
  call(path: string, body: Uint8Array, context: CallContext): Promise<Uint8Array>;
}
