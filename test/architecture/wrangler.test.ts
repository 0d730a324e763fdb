/** What the deployment's configuration costs. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';

it('logs are sampled, because they are billed by size and each read writes several entries', () => {
  const toml = readFileSync(join(import.meta.dirname, '../../wrangler.toml'), 'utf8');
  const rate = Number(/^head_sampling_rate = ([\d.]+)$/m.exec(toml)?.[1] ?? 1);
  expect(rate).toBeGreaterThan(0);
  expect(rate).toBeLessThanOrEqual(0.1);
});

it.each(['wrangler.toml', 'examples/own-worker/wrangler.toml', 'docs/own-worker.md'])(
  '%s lets the service reach webhooks and identity providers in its own zone',
  (path) => {
    const text = readFileSync(join(import.meta.dirname, '../..', path), 'utf8');
    expect(text).toMatch(/^compatibility_flags = .*"global_fetch_strictly_public"/m);
  },
);
