/** Who a request is made for. The group's members check these credentials. */
import type { Identity } from '../api/gen/tenant_pb.js';

export interface Credentials {
  /** The client has API_TOKEN and may do anything in every tenant. */
  readonly operator: boolean;
  /** Empty: there is none. */
  readonly token: string;
  /**
   * The user for whom a client with the secret asks; empty: nobody. In that case there is no token.
   */
  readonly user: string;
  /** The client has an API token, and nothing else that it shows counts. */
  readonly apiToken?: {
    readonly id: string;
    readonly hash: Uint8Array;
    readonly identity?: Identity;
  };
  /** Nothing but `token` lets the client in: a user has logged in without API_TOKEN. */
  readonly needsAuth?: true;
  /** The id of an operator's token. It opens routes below /admin, and nothing of a group. */
  readonly operatorToken?: string;
  /** An operator whom the platform's identity provider has named. */
  readonly person?: string;
  /** A watch ends then, in milliseconds since the epoch. Absent: it may outlive its token. */
  readonly untilMs?: number;
  /** The client's address, where the audit log tells of the request. */
  readonly client?: string;
}

/** For pings, whose answers reveal nothing. */
export const nobody: Credentials = { operator: false, token: '', user: '' };
/** For the service's own requests. */
export const operator: Credentials = { operator: true, token: '', user: '' };
