/**
 * Keeps a request's work alive after its client has disconnected. The code that awaits the work may call a member
 * next, and a request that ends in that tick can stop the member's timers (src/node-do/README.md).
 * So the request waits for a zero-delay timer before it ends.
 */
import { preferenceIn } from '../../common/protocol/encoding/prefer.ts';
import { perTick } from '../../common/util/per-tick.ts';
import type { KeepAlive } from '../../group/env.ts';
import { framedOf } from './framed-request.ts';

type Context = { waitUntil: KeepAlive } | undefined;

interface Incoming {
  readonly request: Request;
  readonly site: { readonly path: string };
}

/** Apart from long polls, these frequent requests normally respond as soon as a call returns. */
const singleCalls = /^\/v[13]\/(kv\/|increment|txn|lease|batch)/;

/** Calls that end together share a timer. The runtime runs one timer in each turn, so those of a burst would pile up to its limit. */
const timerOfTick = perTick<void>();
const startTimer = () => scheduler.wait(0);

/** Without `incoming`, all work is followed by the timer. */
export function keepGoingIn(ctx: Context, incoming?: Incoming): KeepAlive {
  // The invocation of a framed request outlasts its client.
  if (typeof scheduler === 'undefined' || (incoming && framedOf(incoming.request)))
    return (work) => ctx?.waitUntil(work);
  const linger = (): unknown => (!incoming || needsTimer(incoming)) && timerOfTick(startTimer);
  // Every get and put passes here, and `finally` would add about 5% to their CPU time under load.
  return (work) => ctx?.waitUntil(work.then(linger, () => work.finally(linger)));
}

/** Passes overlapping work to `keepAlive` as one promise, because each call of the runtime's `waitUntil` is slow. */
export function combined(keepAlive: KeepAlive): KeepAlive {
  let pending = 0;
  let all = Promise.withResolvers<void>();
  const end = () => {
    if (--pending > 0) return;
    all.resolve();
    all = Promise.withResolvers();
  };
  return (work) => {
    if (pending++ === 0) keepAlive(all.promise);
    work.then(end, end);
  };
}

function needsTimer({ request, site }: Incoming): boolean {
  if (request.signal?.aborted !== false) return true;
  // An embedding Worker may pass on a copy of the request, whose signal never shows the disconnect.
  return !singleCalls.test(site.path) || !!preferenceIn(request.headers.get('prefer'), 'wait');
}
