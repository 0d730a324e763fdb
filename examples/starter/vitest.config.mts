import { readFileSync } from 'node:fs';
import { parseEnv } from 'node:util';
import { cloudflareTest } from '@cloudflare/vitest-plugin';
import { defineConfig } from 'vitest/config';

// The development server and the types of `env` use this file too.
const devEnv = readFileSync(`${import.meta.dirname}/dev.env`, 'utf8');
const variables = parseEnv(devEnv) as Record<string, string>;

export default defineConfig({
  plugins: [
    cloudflareTest({
      wrangler: { configPath: './wrangler.jsonc' },
      miniflare: { bindings: variables },
    }),
  ],
  test: { testTimeout: 60_000 },
});
