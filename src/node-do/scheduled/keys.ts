/** The idempotency keys of scheduled calls. */
import { sha256 } from '@noble/hashes/sha2.js';
import { utf8ToBytes } from '@noble/hashes/utils.js';
import type { CallHome, CallStep } from '../../common/gen/schedule_pb.js';
import type { Call } from '../../kv/state/calls.ts';
import type { Claim } from './claims.ts';

const keyBytes = 16;

/** Each period of a repeating call has its own key. In a clone, so has each period that begins after the resumption. */
export function idempotencyKeyOf(
  { key, everyMs, progress }: Call,
  home: CallHome | null = null,
): string {
  if (everyMs === 0) return key;
  const isClones = home && home.resumedMs > 0 && progress.atMs > home.resumedMs;
  return `${isClones ? hashOf(`${home.tenant} ${key}`) : key}-${progress.atMs}`;
}

const hashOf = (text: string) => sha256(utf8ToBytes(text)).subarray(0, keyBytes).toHex();

/**
 * Replaces the random keys of the calls that a scheduled procedure schedules. If a restore makes that procedure run
 * again, the same calls then get the same keys, so nobody is charged twice. A resumed clone has another `home`, and
 * gets other keys.
 */
export function withDerivedKeys(steps: readonly CallStep[], parent: Claim, home = ''): CallStep[] {
  const counts = new Map<string, number>();
  return steps.map((step) => {
    if (step.action.case !== 'add') return step;
    const { value } = step.action;
    // A call without an ID has its random key as one.
    const call = JSON.stringify([step.function, step.id === value.key ? '' : step.id, value.input]);
    const count = (counts.get(call) ?? 0) + 1;
    counts.set(call, count);
    const key = hashOf([home, idempotencyKeyOf(parent.call), count, call].join(' '));
    return { ...step, action: { case: 'add', value: { ...value, key } } };
  });
}
