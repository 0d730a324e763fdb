// @module-tag nightly
// @module-tag linux
/** `npm start` of 0.9.0 gave its members no regions. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { connectAdmin } from '../../../client/entries/admin.ts';
import { connect } from '../../../client/index.ts';
import { spawnDevServer } from '../../support/dev-server.ts';
import { freePort } from '../../support/free-port.ts';
import { processesWith } from '../../support/processes-with.ts';
import { releasedScript } from '../../support/released-worker.ts';

const dataDir = mkdtempSync(join(tmpdir(), 'quorate-dev-'));
afterAll(() => rmSync(dataDir, { recursive: true, force: true }));

/** `npm start` of 0.9.0 passed these variables to its Worker. */
async function withReleasedServer(use: (url: string) => Promise<void>): Promise<void> {
  const released = new Miniflare(
    convertV4MiniflareOptions({
      name: 'quorate',
      modules: true,
      script: releasedScript('worker-0.9.0.js'),
      compatibilityDate: '2026-10-15',
      compatibilityFlags: ['enable_request_signal'],
      cf: false,
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
      resourcePersistencePath: join(dataDir, 'v3'),
      bindings: {
        API_TOKEN: 'sesame',
        OPEN_DEFAULT: 'true',
        OPEN_TENANTS: 'true',
        QUORATE_OWN_BINDINGS: 'true',
        SERVING_SINCE: String(Date.now()),
      },
    }),
  );
  await use((await released.ready).origin).finally(() => released.dispose());
}

it('opens the data of 0.9.0 without warnings', async () => {
  const headers = { authorization: 'Bearer sesame' };
  const textAt = async (url: string) => (await fetch(url, { headers })).text();
  const tenants = ['default', 'implicit', 'created', 'single'];
  const expectNoWarnings = async (url: string) => {
    for (const query of ['include=all', 'include=all&attention=true', 'include=all']) {
      const list = await textAt(`${url}/admin/tenants?${query}`);
      expect(list).toContain('"items"');
      expect(list).not.toMatch(/region.risk|"attention":\[/);
    }
    for (const name of tenants)
      expect(await textAt(`${url}/t/${name}/v1/status`)).not.toContain('region_risk');
  };
  const advance = async (url: string, before?: number) => {
    for (const name of tenants) {
      const db = connect(`${url}/t/${name}`, { token: 'sesame' });
      expect((await db.get('round'))?.value).toBe(before?.toString());
      await db.put('round', (before ?? 0) + 1);
    }
  };
  await withReleasedServer(async (url) => {
    const admin = connectAdmin(url, { token: 'sesame' });
    await admin.tenants.create('created');
    await admin.tenants.create('single', { size: 1 });
    await advance(url);
    await expect.poll(() => textAt(`${url}/admin/tenants?include=all`)).toContain('"implicit"');
  });
  const PORT = String(await freePort());
  const server = spawnDevServer({ PORT, DATA_DIR: dataDir, API_TOKEN: 'sesame' });
  onTestFinished(() => server.stop());
  const url = await server.url;
  await expectNoWarnings(url);
  await advance(url, 1);
  await expectNoWarnings(url);
  await server.stop();
  await expect.poll(() => processesWith(dataDir)).toEqual([]);
});
