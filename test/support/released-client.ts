/** The client of 0.5.0 and its adapters, as one module (test/methods/e2e/released/make-code.ts). */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type * as Kv from '../../src/client/entries/kv.ts';
import type * as RateLimit from '../../src/client/entries/rate-limit.ts';
import type * as Main from '../../src/client/index.ts';
import { releasedText } from './released-worker.ts';

/** The types are today's, so they also list what the release lacks. */
export function releasedClient(): typeof Main & typeof Kv & typeof RateLimit {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-client-'));
  const file = join(directory, 'client.mjs');
  try {
    writeFileSync(file, releasedText('client-0.5.0.js.gz'));
    // Unlike `import`, this bypasses Vite.
    return createRequire(import.meta.url)(file);
  } finally {
    rmSync(directory, { recursive: true });
  }
}
