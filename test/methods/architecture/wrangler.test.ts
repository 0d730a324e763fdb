/** The configuration that is deployed to Cloudflare. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseEnv } from 'node:util';
import { expect, it } from 'vitest';

it('logs are sampled, because they are billed by size and each read writes several entries', () => {
  const toml = readFileSync(join(import.meta.dirname, '../../../wrangler.toml'), 'utf8');
  const rate = Number(/^head_sampling_rate = ([\d.]+)$/m.exec(toml)?.[1] ?? 1);
  expect(rate).toBeGreaterThan(0);
  expect(rate).toBeLessThanOrEqual(0.1);
});

it('the deploy button asks for API_TOKEN, and suggests no secret', () => {
  const example = readFileSync(join(import.meta.dirname, '../../../.dev.vars.example'), 'utf8');
  expect(parseEnv(example)).toEqual({ API_TOKEN: '' });
  const toml = readFileSync(join(import.meta.dirname, '../../../wrangler.toml'), 'utf8');
  expect(toml).toMatch(/^OPEN_DEFAULT = "false"$/m);
  expect(toml).not.toMatch(/^API_TOKEN/m);
});

it.each(['wrangler.toml', 'examples/own-worker/wrangler.toml', 'docs/start/own-worker.md'])(
  '%s lets the service reach webhooks and identity providers in its own zone',
  (path) => {
    const text = readFileSync(join(import.meta.dirname, '../../..', path), 'utf8');
    expect(text).toMatch(/^ *"?compatibility_flags( =|":) .*"global_fetch_strictly_public"/m);
  },
);
