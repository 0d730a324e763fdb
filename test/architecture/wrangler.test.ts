/** What the deployment's configuration costs. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';

/** Cloudflare's prices in dollars per million, and how many log entries one read may make. */
const prices = { logEntries: 0.6, reads: 0.75 };
const entriesPerRead = 4;

it('logs cost less than the requests that they tell of', () => {
  const toml = readFileSync(join(import.meta.dirname, '../../wrangler.toml'), 'utf8');
  const rate = Number(/^head_sampling_rate = ([\d.]+)$/m.exec(toml)?.[1] ?? 1);
  expect(rate).toBeGreaterThan(0);
  expect(rate * entriesPerRead * prices.logEntries).toBeLessThan(prices.reads / 2);
});

it.each(['wrangler.toml', 'docs/own-worker.md'])(
  '%s lets the service reach webhooks and identity providers in its own zone',
  (path) => {
    const text = readFileSync(join(import.meta.dirname, '../..', path), 'utf8');
    expect(text).toMatch(/^compatibility_flags = .*"global_fetch_strictly_public"/m);
  },
);
