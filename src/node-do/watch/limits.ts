/** How many sockets, watches and watched keys one member accepts. */
import type { WatchCreate } from '../../common/gen/watch_pb.js';
import type { Account } from '../../common/memory/account.ts';
import { keyBytesOf } from './watches.ts';

export const socketsMax = 32_000;
/**
 * One watch with its socket takes about 2 kB (bench/watch-memory.ts), and the objects of an isolate
 * share 128 MB.
 */
const watchesMax = 32_000;
/** A member may watch keys of this total size even if other tenants have used up the isolate's limit. */
const ownKeyBytesMin = 128 * 1024;

/** `watchCount` and `keyMemory` cover the member's current watches. */
export function hasRoomFor(options: WatchCreate, watchCount: number, keyMemory: Account): boolean {
  if (watchCount >= watchesMax) return false;
  const { budget, bytes } = keyMemory;
  const added = keyBytesOf(options);
  if (bytes + added <= ownKeyBytesMin) return true;
  return !budget.exceeds(budget.watchedKeys, budget.watchBytesMax - added);
}
