/**
 * A watch that survives lost connections. It yields each revision once and in order, and throws if
 * the service cannot resume it without a gap.
 */
import type { Calls } from './calls.ts';
import { type Failure, QuorateError } from './errors.ts';
import { Item, type WireItem } from './item.ts';
import { markFailed } from './nodes.ts';
import type { Range, WatchOptions } from './query.ts';
import { watchedTenant } from './session.ts';
import { refuseReplaced } from './session-reads.ts';
import { matchesShape } from './shape.ts';
import { openShared } from './socket.ts';
import { connectionLost, openStream } from './stream.ts';
import { backoffMs, cancellable, childOf, pause } from './time.ts';

export type WatchEvent =
  | { readonly type: 'put'; readonly key: string; readonly item: Item; readonly previous?: Item }
  | {
      readonly type: 'delete';
      /** The key, in base64 if it is not valid UTF-8. `keyBytes` always has the exact bytes. */
      readonly key: string;
      readonly keyBytes: Uint8Array;
      readonly previous?: Item;
    };

/** All changes made in one revision. */
export interface Change {
  /** The revision that made these changes. */
  readonly revision: number;
  /** One event for each changed key. */
  readonly events: readonly WatchEvent[];
}

export interface WatchHooks {
  /** A revision that the tenant is known to have reached. */
  readonly known?: number;
  /** The Prefer header, which a browser's shared socket cannot send. */
  readonly prefer?: string;
  /** Called for each message, including keep-alives. */
  readonly seen?: () => void;
  readonly lost?: (error: QuorateError) => void;
}

export function watch(
  calls: Calls,
  request: Range & WatchOptions,
  hooks: WatchHooks = {},
): AsyncGenerator<Change, void, undefined> {
  return cancellable(request.signal, (signal) => changes(calls, request, hooks, signal));
}

async function* changes(
  calls: Calls,
  request: Range & WatchOptions,
  hooks: WatchHooks,
  signal: AbortSignal,
): AsyncGenerator<Change, void, undefined> {
  /** Where the next connection starts. Undefined means at the current revision. */
  let { from } = request;
  const { emit } = calls.settings;
  /** All changes up to this revision have been yielded. */
  let last = (from ?? 1) - 1;
  let known = hooks.known ?? 0;
  for (let failures = 0, attempts = 0; !signal.aborted; attempts++) {
    const controller = childOf(signal);
    /** The node that serves the watch, once it is open. */
    let base = '';
    try {
      // After a rollback, a watch from its old revision would silently miss every change below it.
      const options = { signal: controller.signal, timeout: '5s' } as const;
      if (attempts > 0 && known > 0)
        await refuseReplaced(calls, request, known, { options, single: true });
      const messages =
        (await openShared(calls, request, from, controller.signal)) ??
        (await openStream(calls, request, from, controller, hooks.prefer));
      base = calls.base;
      emit({ type: 'watch', state: 'open', revision: last });
      // One check of the session's tenant covers all events of this connection.
      let tenant: string | undefined = watchedTenant;
      for await (const { id, event, data } of messages) {
        hooks.seen?.();
        failures = 0;
        known = Math.max(known, id ?? 0);
        if (event === 'change' && id !== null && id > last) {
          if (!matchesShape(data, changeShape)) throw connectionLost();
          calls.session.see(id, tenant);
          tenant = undefined;
          yield changeOf(data as WireChange);
        } else if (event === 'compacted' || event === 'too-large' || event === 'denied') {
          throw new QuorateError(cancellationOf(event, Object(data)));
        }
        if (id !== null) {
          last = Math.max(id, last);
          from = last + 1;
        }
      }
      throw connectionLost();
    } catch (error) {
      if (signal.aborted) return;
      // An attempt that timed out has aborted its own controller.
      if (!(error instanceof QuorateError && (error.retryable || controller.signal.aborted)))
        throw error;
      markFailed(base);
      hooks.lost?.(error);
      emit({ type: 'watch', state: 'lost', revision: last });
      failures += 1;
    } finally {
      controller.abort();
    }
    await pause(backoffMs(failures), signal);
  }
}

type WireEvent = { readonly previous?: WireItem } & (
  | ({ readonly type: 'put' } & WireItem)
  | ({ readonly type: 'delete' } & Pick<WireItem, 'key' | 'key_encoding' | 'mod_revision'>)
);

export const changeShape = {
  revision: 'number',
  events: [{ type: 'string', key: 'string' }],
} as const;

export interface WireChange {
  readonly revision: number;
  readonly events: readonly WireEvent[];
}

export function changeOf(wire: WireChange): Change {
  return { revision: wire.revision, events: wire.events.map(eventOf) };
}

function eventOf(wire: WireEvent): WatchEvent {
  const previous = wire.previous && { previous: new Item(wire.previous) };
  const item = new Item(wire as WireItem);
  const { key, keyBytes } = item;
  if (wire.type === 'put') return { type: 'put', key, item, ...previous };
  const event = { type: 'delete', key, keyBytes, ...previous } as const;
  // Serializes the event as `/v1` does, because `JSON.stringify` would turn the bytes into an
  // object.
  return Object.defineProperty(event, 'toJSON', { value: () => wire });
}

function cancellationOf(event: string, details: Record<string, unknown>): Failure {
  const code = event === 'denied' ? String(details.code) : event;
  const gap =
    event === 'compacted'
      ? `the history starts at revision ${details.compact_revision}`
      : `the events of revision ${details.revision} are too large`;
  const reason =
    event === 'denied'
      ? 'the token can no longer read these keys'
      : `${gap}; list the keys again, then watch from the next revision`;
  return { code, message: `${code}: ${reason}`, details };
}
