/**
 * Reports when locks may have changed. It uses a watch, because polling would keep an idle tenant
 * awake.
 */

import { useEffect } from 'preact/hooks';
import type { WatchEvent } from '../../../client/index.ts';
import { isAwake } from '../../core/awake.ts';
import type { KeyRange } from '../../core/caller.ts';
import { nameOf } from '../../core/names.ts';
import { clientOf, type RequestError, setReachable } from '../../core/service.ts';
import { Backoff } from '../../shared/backoff.ts';
import { keyScopeOf } from '../keys/state/key-scope.ts';

/** Each holder or waiter of a lock has the key `{name}/{lease in hex}`. */
const lockKey = /.\/-?[0-9a-f]+$/;
/** The minimum interval between refreshes on a busy tenant. */
const throttleMs = 250;

/** `changed` is called after each change, and when the watch has opened again. */
export function useLockChanges(
  tenant: string,
  ranges: readonly KeyRange[],
  changed: () => void,
): void {
  const awake = isAwake.value;
  useEffect(() => {
    if (!awake) return;
    const controller = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const notify = () => {
      timer ??= setTimeout(() => {
        timer = undefined;
        changed();
      }, throttleMs);
    };
    for (const range of ranges) void watchLocks(tenant, range, notify, controller.signal);
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [tenant, awake]);
}

async function watchLocks(
  tenant: string,
  range: KeyRange,
  notify: () => void,
  signal: AbortSignal,
): Promise<void> {
  const client = clientOf(tenant, (event) => {
    if (event.type !== 'watch') return;
    setReachable(event.state === 'open');
    notify();
  });
  const backoff = new Backoff();
  while (!signal.aborted) {
    try {
      for await (const { events } of client.watch({ ...keyScopeOf(range).range, signal }))
        if (events.some(isLockEvent)) notify();
    } catch (error) {
      if (/^(unauthenticated|permission-denied)$/.test((error as RequestError).code))
        return notify();
    }
    if (!signal.aborted) await new Promise((resolve) => setTimeout(resolve, backoff.nextMs()));
  }
}

const isLockEvent = (event: WatchEvent): boolean =>
  lockKey.test(nameOf(event.type === 'put' ? event.item.keyBytes : event.keyBytes));
