/** The identity of a request's client. The group's members check these credentials. */
import type { Identity } from '../common/gen/tenant_pb.js';

export interface Credentials {
  /** The client has API_TOKEN and may do anything in every tenant. */
  readonly operator: boolean;
  /** The token from an etcd login, or empty if there is none. */
  readonly token: string;
  /**
   * The user on whose behalf a client with API_TOKEN acts, or empty. With a user, there is no
   * token.
   */
  readonly user: string;
  /** The client's API token. If there is one, its other credentials are ignored. */
  readonly apiToken?: {
    readonly id: string;
    readonly hash: Uint8Array;
    readonly identity?: Identity;
  };
  /** The client is the operator, and the identity in `apiToken` only names the author of its writes. */
  readonly isAuthorOnly?: true;
  /** Only `token` admits the client: a user has logged in without API_TOKEN. */
  readonly needsAuth?: true;
  /** A client certificate has admitted the client to one tenant. */
  readonly isCertified?: true;
  /** The application that embeds Quorate has admitted the client to one tenant. */
  readonly isConfined?: true;
  /**
   * The id of an operator's token. It grants access to routes below /admin, but not to a group's
   * data.
   */
  readonly operatorToken?: string;
  /** An operator who has signed in through the identity provider. */
  readonly person?: string;
  /**
   * When a watch is closed, in milliseconds since the epoch. Without it, a watch may outlive its
   * token.
   */
  readonly untilMs?: number;
  /** Set if the application has limited the client with a grant. Its sockets are closed at this time. */
  readonly grantEndsMs?: number;
  /** The client's grant lacks `history: true`. The router enforces that (hidden-history.ts). */
  readonly hidesHistory?: boolean;
  /** When the API token expires, in milliseconds since the epoch. Members don't check that. */
  readonly tokenExpiresMs?: number | undefined;
  /** The client's address, for requests that are audited. */
  readonly client?: string;
}

/** For pings, whose replies reveal nothing. */
export const anonymous: Credentials = { operator: false, token: '', user: '' };
/** For the service's own requests. */
export const operator: Credentials = { operator: true, token: '', user: '' };
