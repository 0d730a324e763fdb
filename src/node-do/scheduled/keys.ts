/** The idempotency keys of scheduled calls. */
import { sha256 } from '@noble/hashes/sha2.js';
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js';
import type { CallStep } from '../../common/gen/schedule_pb.js';
import type { Call } from '../../kv/state/calls.ts';
import type { Claim } from './claims.ts';

const keyBytes = 16;

/** Each period of a repeating call has its own key. */
export function idempotencyKeyOf({ key, everyMs, progress }: Call): string {
  return everyMs > 0 ? `${key}-${progress.atMs}` : key;
}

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
    const hash = sha256(utf8ToBytes([home, idempotencyKeyOf(parent.call), count, call].join(' ')));
    const key = bytesToHex(hash.subarray(0, keyBytes));
    return { ...step, action: { case: 'add', value: { ...value, key } } };
  });
}
