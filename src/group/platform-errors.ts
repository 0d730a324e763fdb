/**
 * The one place that reads the exceptions of `stub.fetch`.
 *
 * A write only needs to know whether it may have reached a member. "No" needs proof. Everything
 * else means "maybe".
 */
import { NotSent } from '../api/nodes.ts';

export interface PlatformFault {
  /**
   * Whether the member may have received the request. If not, and unless `isAway`, the platform has
   * refused it because of overload, or because a limit of this request or of the account is
   * reached. Retrying at once makes that worse.
   */
  readonly maybeDelivered: boolean;
  /** The member's node cannot be reached. Another member may serve the request. */
  readonly isAway: boolean;
  readonly reason: string;
}

/** The exact texts of such refusals, from Cloudflare's documentation ("Troubleshooting"). */
const refusals: ReadonlySet<string> = new Set([
  'Durable Object is overloaded. Too many requests queued.',
  'Durable Object is overloaded. Too much data queued.',
  'Durable Object is overloaded. Requests queued for too long.',
  'Durable Object is overloaded. Too many requests for the same object within a 10 second window.',
  'Your account is generating too much load on Durable Objects. Please back off and try again later.',
]);

const tooManySubrequests = 'Too many subrequests';

/**
 * How refusals begin that come when a request has made too many calls (10,000 on the paid plan), or
 * the account has spent what it may. A member whose storage is refused for the same reason throws the
 * same text, but with the flag `remote`.
 */
const allowancesSpent: readonly string[] = [
  tooManySubrequests,
  "Exceeded the account's spending cap for Durable Objects",
  'Exceeded allowed volume of requests in Durable Objects free tier',
];

/** The caller's own request has used up its subrequests, so none of its later calls can succeed. */
export function isOutOfSubrequests(error: unknown): boolean {
  return (
    error instanceof Error &&
    !('remote' in error && error.remote === true) &&
    error.message.startsWith(tooManySubrequests)
  );
}

export function platformFault(error: unknown): PlatformFault {
  if (!(error instanceof Error))
    return { maybeDelivered: true, isAway: false, reason: String(error) };
  if (error instanceof NotSent)
    return { maybeDelivered: false, isAway: true, reason: error.message };
  const { overloaded, remote }: Error & { overloaded?: unknown; remote?: unknown } = error;
  // The flag `overloaded` alone proves nothing. An error has it too when a member that accepted the
  // write fails to commit it, and an internal error does not say that it was the member's. `remote`
  // means that the called object threw the error, which may be a refusal that it got itself from
  // another object.
  const isRefusal = overloaded === true && remote !== true && refusals.has(error.message);
  const isSpent =
    remote !== true && allowancesSpent.some((beginning) => error.message.startsWith(beginning));
  const reason = `${error.name}: ${error.message}`;
  return { maybeDelivered: !(isRefusal || isSpent), isAway: false, reason };
}
