/** Events that the client reports to `onEvent`, for logs and metrics. */
import type { QuorateError } from './errors.ts';

/** What `onEvent` receives. `type` identifies the event. */
export type ClientEvent =
  /** A request failed, or a transaction had a conflict, and the client will try again. */
  | {
      readonly type: 'retry';
      /** The HTTP method and path, such as `PUT /v1/kv/greeting`. */
      readonly request: string;
      /** How many attempts of this call have failed so far. */
      readonly failures: number;
      /** The pause before the next attempt, in milliseconds. */
      readonly waitMs: number;
      /** Why the last attempt failed. */
      readonly error: QuorateError;
    }
  /** A call of a procedure has waited at the leader for a busy key, or the leader has declined it. */
  | {
      readonly type: 'procedure';
      /** The procedure's name. */
      readonly name: string;
      /** After `declined`, the client asks again, runs the function itself, or throws. */
      readonly state: 'waited' | 'declined';
      /** Why, such as `conflict`, `metadata` or `busy`. The metrics have the same labels. */
      readonly cause: string;
      /** The busy key, or the start of the busy range. */
      readonly key?: string | undefined;
      /** How long a call that has waited was at the leader, in milliseconds. */
      readonly ms?: number;
    }
  /** A call has to wait, because `concurrency` calls are in flight. */
  | {
      readonly type: 'queued';
      /** The number of waiting calls, including this one. */
      readonly waiting: number;
    }
  /** The circuit breaker has opened or closed. */
  | {
      readonly type: 'circuit';
      /** While it is `open`, new calls throw `circuit-open`. */
      readonly state: 'open' | 'closed';
      /** The milliseconds until the next probe, or 0 if it has closed. */
      readonly openMs: number;
    }
  /** A watch has connected, or has lost its connection and will reconnect. */
  | {
      readonly type: 'watch';
      readonly state: 'open' | 'lost';
      /** The watch has delivered all changes up to this revision, and resumes after it. */
      readonly revision: number;
      /** Why it is `lost`. */
      readonly error?: QuorateError;
    }
  /** The client has tried to renew a lease, a lock, an election or a claim of `remember`. */
  | {
      readonly type: 'lease';
      /** `late`: a renewal failed, and will be retried. `lost`: the lease may have expired. */
      readonly state: 'renewed' | 'late' | 'lost';
      /** What is being renewed, such as `lock locks/report` or `lease 7`. */
      readonly name: string;
      /** Why it is `late` or `lost`. */
      readonly error?: QuorateError;
    }
  /** The state of a configuration has changed. The last good values stay in use. */
  | {
      readonly type: 'config';
      /** `stale`: the service is unreachable. `invalid`: the latest version does not match the schema. */
      readonly state: 'live' | 'stale' | 'invalid';
      /** The prefix that was passed to `config`. */
      readonly prefix: string;
      /** Why it is `stale` or `invalid`. */
      readonly error?: QuorateError;
    };

export type EventHandler = (event: ClientEvent) => void;
