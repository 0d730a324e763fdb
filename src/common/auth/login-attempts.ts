/**
 * Slows down password guessing. Each client gets a burst of failed attempts per user, then one at a
 * time, and a similar limit across all users. An attempt counts as failed until its password is
 * verified. The counts are in memory, so they reset when the member restarts, but each attempt
 * still costs a hash.
 */
import { RecentMap } from '../util/recent-map.ts';

interface RateLimit {
  /** The number of attempts that are allowed at once. */
  readonly burst: number;
  /** The time after which one more attempt is allowed. */
  readonly refillMs: number;
}

const perUser: RateLimit = { burst: 5, refillMs: 2_000 };
/** Limits a client that tries many names. Clients that cannot be distinguished count as one. */
const perClient: RateLimit = { burst: 50, refillMs: 100 };
/** Beyond this many buckets, the least recently used one is evicted. */
const bucketsMax = 10_000;

interface Bucket {
  /** The number of attempts that were left at the time `at`. */
  left: number;
  readonly at: number;
}

export class LoginAttempts {
  private readonly buckets = new RecentMap<string, Bucket>(bucketsMax);

  /** Counts an attempt. Returns false if the limit is exceeded. */
  take(user: string, client: string, now: number): boolean {
    const buckets = [
      this.refilled(client, perClient, now),
      this.refilled(bucketKey(user, client), perUser, now),
    ];
    if (buckets.some(({ left }) => left < 1)) return false;
    for (const bucket of buckets) bucket.left -= 1;
    return true;
  }

  /** Refunds an attempt whose password was correct. */
  forget(user: string, client: string): void {
    this.buckets.delete(bucketKey(user, client));
    const bucket = this.buckets.get(client);
    if (bucket) bucket.left = Math.min(perClient.burst, bucket.left + 1);
  }

  get size(): number {
    return this.buckets.size;
  }

  private refilled(key: string, { burst, refillMs }: RateLimit, now: number): Bucket {
    const { left, at } = this.buckets.get(key) ?? { left: burst, at: now };
    // A clock that was set back refills nothing.
    const bucket = { left: Math.min(burst, left + Math.max(0, now - at) / refillMs), at: now };
    this.buckets.set(key, bucket);
    return bucket;
  }
}

/** A client's address never contains a line break, so the key is unambiguous. */
function bucketKey(user: string, client: string): string {
  return `${client}\n${user}`;
}
