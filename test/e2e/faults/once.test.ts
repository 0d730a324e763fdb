// @module-tag nightly
/**
 * Members are aborted while clients write with idempotency keys and retry requests that got no
 * response. Each write takes effect once: its key ends at version 1, and the response has that
 * write's revision.
 *
 *   ONCE_SECONDS  10  duration of the load
 *   ONCE_SEED     1   order of the faults
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { Random } from '../../support/random.ts';
import { withServer } from '../../support/server.ts';
import { numberFromEnvironment } from '../../support/settings.ts';

const loadSeconds = numberFromEnvironment('ONCE_SECONDS', 10);
const seed = numberFromEnvironment('ONCE_SEED', 1);
const writers = 16;
const faultEveryMs = 500;

interface Written {
  readonly key: string;
  readonly revision: number;
  readonly attempts: number;
}

it(
  `members crash during ${loadSeconds} s of writes with idempotency keys (ONCE_SEED=${seed}): each takes effect once`,
  async () => {
    await withServer({ members: 3, chaos: true }, async ({ url }) => {
      const until = Date.now() + loadSeconds * 1_000;
      const [faults, ...written] = await Promise.all([
        abortMembers(url, new Random(seed), until),
        ...Array.from({ length: writers }, (_, name) => writeUntil(url, name, until)),
      ]);
      const writes = written.flat();
      const versions = await readAll(url);
      expect(versions).toEqual(
        new Map(writes.map(({ key, revision }) => [key, { version: 1, revision }])),
      );
      const retried = writes.filter(({ attempts }) => attempts > 1).length;
      console.log(
        `${writes.length} writes, ${faults} aborts, ${retried} sent again by their clients`,
      );
      expect(faults).toBeGreaterThan(0);
    });
  },
  300_000 + loadSeconds * 5_000,
);

async function abortMembers(url: string, random: Random, until: number): Promise<number> {
  let faults = 0;
  for (; Date.now() < until; faults += 1) {
    await sleep(faultEveryMs);
    const slot = random.integer(1, 3);
    await fetch(`${url}/chaos/abort?tenant=default&place=${slot}`, { method: 'POST' });
  }
  return faults;
}

/** Writes sequentially, and retries each write until it is acknowledged. */
async function writeUntil(url: string, name: number, until: number): Promise<Written[]> {
  const written: Written[] = [];
  for (let count = 0; Date.now() < until; count += 1) {
    const key = `once/${name}/${count}`;
    for (let attempts = 1; ; attempts += 1) {
      const result = await send(url, key, count % 2 === 0);
      if (result !== null) {
        written.push({ key, revision: result, attempts });
        break;
      }
      // A client need not interpret a failure. It only has to retry.
      expect(attempts).toBeLessThan(100);
    }
  }
  return written;
}

/** Returns the write's revision, or null if the request fails. */
async function send(url: string, key: string, isPut: boolean): Promise<number | null> {
  const headers = { 'idempotency-key': `"${key}"` };
  const then = [{ type: 'put', key, value: 'x' }];
  const [path, init] = isPut
    ? [`/v1/kv/${key}?timeout=2s`, { method: 'PUT', body: 'x' }]
    : ['/v1/txn?timeout=2s', { method: 'POST', body: JSON.stringify({ then }) }];
  try {
    const result = await fetch(url + path, { ...init, headers });
    if (!result.ok) return null;
    return ((await result.json()) as { revision: number }).revision;
  } catch {
    return null;
  }
}

async function readAll(url: string): Promise<Map<string, { version: number; revision: number }>> {
  const found = new Map<string, { version: number; revision: number }>();
  for (let cursor: string | null = ''; cursor !== null;) {
    const more = cursor === '' ? '' : `&cursor=${cursor}`;
    const result = await fetch(`${url}/v1/kv?prefix=once/&keys_only=1&limit=1000${more}`);
    const page = (await result.json()) as {
      items: { key: string; version: number; mod_revision: number }[];
      next_cursor: string | null;
    };
    for (const { key, version, mod_revision } of page.items)
      found.set(key, { version, revision: mod_revision });
    cursor = page.next_cursor;
  }
  return found;
}
