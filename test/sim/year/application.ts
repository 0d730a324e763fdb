/** A program that uses the real client, and knows which keys its tenant must have. */
import { expect } from 'vitest';
import { type Client, connect, QuorateError } from '../../../client/index.ts';
import { Random } from '../../support/random.ts';
import { type Nodes, quotaBytes } from './nodes.ts';

export const [second, minute, hour, day] = [1_000, 60_000, 3_600_000, 86_400_000];
/** What a key's rows and its lease are assumed to add to its live size. */
const keyOverheadBytes = 100;
/** The longest time for which a request may keep failing with retryable errors. */
const patienceMs = 5 * minute;
/** The keys under this prefix are tracked. Those of limits and locks are not. */
export const root = 'app/';

interface Expected {
  readonly value: string;
  /** The deadline lies between these two, in true time. */
  readonly earliest: number;
  readonly latest: number;
}

export class Application {
  readonly nodes: Nodes;
  readonly random: Random;
  readonly db: Client;
  readonly keys = new Map<string, Expected>();
  requests = 0;

  constructor(nodes: Nodes) {
    this.nodes = nodes;
    this.random = new Random(nodes.world.seed);
    this.db = this.connect();
  }

  get now(): number {
    return this.nodes.world.now;
  }

  get liveBytes(): number {
    let bytes = 0;
    for (const [key, { value, latest }] of this.keys)
      if (latest > this.now) bytes += key.length + value.length + keyOverheadBytes;
    return bytes;
  }

  connect(options: { readonly tenant?: string } = {}): Client {
    const fetch = (url: string, init: object = {}) => {
      this.requests += 1;
      return this.nodes.stream(new Request(url, init));
    };
    return connect({ fetch }, { token: 'secret', ...options });
  }

  /** Repeats `work` after transient errors. Returns false if the tenant is full, and has reason to be. */
  async attempt(work: () => Promise<unknown>): Promise<boolean> {
    for (const until = this.now + patienceMs; ; await this.nodes.sleep(5 * second)) {
      try {
        await work();
        return true;
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
        if (error.status === 507 && !error.retryable) {
          expect(this.liveBytes, 'live bytes of a full tenant').toBeGreaterThan(quotaBytes / 2);
          return false;
        }
        if (!(error.retryable || error.outcome === 'unknown') || this.now > until) throw error;
      }
    }
  }

  /** `work` puts these keys, each with its value and its TTL in milliseconds. */
  write(puts: readonly (readonly [string, string, number])[], work: () => Promise<unknown>) {
    return this.attempt(async () => {
      const sentAt = this.now;
      await work();
      for (const [key, value, ttlMs] of puts)
        this.keys.set(key, { value, earliest: sentAt + ttlMs, latest: this.now + ttlMs });
    });
  }

  put(key: string, value: string, ttlMs = Infinity): Promise<boolean> {
    const ttl = ttlMs === Infinity ? undefined : (`${ttlMs}ms` as const);
    return this.write([[key, value, ttlMs]], () => this.db.put(key, value, { ttl }));
  }

  /** `work` deletes the keys under the prefix. */
  async remove(prefix: string, work: () => Promise<unknown> = () => this.db.delete({ prefix })) {
    await this.attempt(work);
    for (const key of this.keys.keys()) if (key.startsWith(prefix)) this.keys.delete(key);
  }

  /** Checks that the tenant, or a copy of it, has every key until its deadline and no longer. */
  async audit(db = this.db): Promise<void> {
    await this.attempt(async () => {
      const sentAt = this.now;
      const { items } = await db.list({ prefix: root });
      const found = new Map(items.map((item) => [item.key, item.text()]));
      const lost = [...this.keys].filter(
        ([key, { value, earliest }]) => earliest > this.now && found.get(key) !== value,
      );
      const late = [...found.keys()].filter((key) => (this.keys.get(key)?.latest ?? 0) < sentAt);
      expect(lost.length, `keys lost before their deadline, such as ${lost[0]?.[0]}`).toBe(0);
      expect(late.length, `keys that should be gone, such as ${late[0]}`).toBe(0);
    });
    for (const [key, { latest }] of this.keys) if (latest < this.now) this.keys.delete(key);
  }

  /** Returns a value that no compression shrinks much. */
  text(bytes: number): string {
    let text = '';
    while (text.length < bytes) text += this.random.next().toString(36).slice(2);
    return text.slice(0, bytes);
  }

  below(limit: number): number {
    return Math.floor(this.random.next() * limit);
  }
}
