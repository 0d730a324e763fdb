/**
 * Checks the new watches of a caller from whom the history is hidden (../hidden-history.ts), on one socket to a member.
 * A check takes a call, so the requests behind it wait, and keep their order.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { type WatchCreate, type WatchTell, WatchTellSchema } from '../../common/gen/watch_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import type { ConnectionListener } from '../../watch/session.ts';
import { startDeadline } from '../deadline.ts';
import { hiddenHistoryAdvice, refuseOldWatch } from '../hidden-history.ts';
import type { GroupRequest } from '../result.ts';

/** More than a session's watches and their cancellations. */
const waitingMax = 20_000;
/** A member would refuse the watch itself with these. After any other error, the client reconnects. */
const refusals: ReadonlySet<EtcdErrorName> = new Set([
  'InvalidAuthToken',
  'PermissionDenied',
  'TenantDeleted',
  'TenantSuspended',
]);

type Caller = Pick<GroupRequest, 'env' | 'tenant' | 'credentials'>;
type Listener = Pick<ConnectionListener<Uint8Array>, 'received' | 'failed'>;

export class HistoryGate {
  private readonly caller: Caller;
  private readonly listener: Listener;
  private readonly isOpen: () => boolean;
  private last = Promise.resolve();
  private waiting = 0;

  /** `isOpen` returns false once the socket is lost. The session then sends its requests again. */
  constructor(caller: Caller, listener: Listener, isOpen: () => boolean) {
    this.caller = caller;
    this.listener = listener;
    this.isOpen = isOpen;
  }

  /** Calls `send` after those of all earlier requests, unless the request starts a `watch` that is refused. */
  pass(watch: WatchCreate | null, send: () => void): void {
    if (this.waiting === 0 && !watch?.from) send();
    else if (this.waiting === waitingMax) this.listener.failed('unserved');
    else {
      this.waiting += 1;
      this.last = this.last
        .then(async () => {
          if (this.isOpen() && (!watch || (await this.admits(watch))) && this.isOpen()) send();
        })
        .catch((error) => {
          console.error(error);
          this.listener.failed('unserved');
        })
        .finally(() => {
          this.waiting -= 1;
        });
    }
  }

  /** Replies to a refused watch as a member would. */
  private async admits(watch: WatchCreate): Promise<boolean> {
    const deadline = startDeadline(null, steadyMs());
    const refusal = await refuseOldWatch({ ...this.caller, deadline }, watch);
    if (refusal === null || !this.isOpen()) return refusal === null;
    const { slot } = watch;
    const canceled = { $typeName: 'quorate.v1.WatchCanceled', slot } as const;
    if ('firstRevision' in refusal) {
      const { header, firstRevision: compactRevision } = refusal;
      const position = { revision: header?.revision ?? 0n, term: header?.raftTerm ?? 0n };
      const value = { ...canceled, compactRevision, error: hiddenHistoryAdvice };
      this.reply({ case: 'created', value: slot }, position);
      this.reply({ case: 'canceled', value }, position);
    } else if (refusals.has(refusal.error))
      this.reply({ case: 'canceled', value: { ...canceled, error: refusal.error } });
    else this.listener.failed('unserved');
    return false;
  }

  private reply(tell: WatchTell['tell'], position = {}): void {
    this.listener.received(
      toBinary(WatchTellSchema, create(WatchTellSchema, { ...position, tell })),
    );
  }
}
