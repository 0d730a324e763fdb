/** A control plane moves from etcd to Quorate under writes, and back, as docs/etcd/migrating-from-etcd.md describes. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { startBridge } from '../../support/bridge.ts';
import { etcdVersion, withEtcd } from '../../support/etcd.ts';
import { ControlPlane, create, follow, kubernetesVersion } from '../../support/kubernetes.ts';
import { quorate, whileMigrating } from '../../support/migrate.ts';
import { startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

/** Events have leases. The API server has no cache of them, so their watches read the store's own history. */
const events = '/api/v1/namespaces/kube-system/events';
const event = { involvedObject: { namespace: 'kube-system' } };

it.skipIf(!kubernetesVersion() || !etcdVersion())(
  'a watch of Kubernetes continues without a gap across both moves',
  { timeout: 480_000 },
  async () => {
    const server = await startServer();
    onTestFinished(() => server.stop());
    const bridge = await startBridge(server.url, ['--tenant', 'kube']);
    onTestFinished(async () => void (await bridge.stop()));
    const target = ['--server', server.url, '--tenant', 'kube'];
    const stopped = new AbortController();
    const [written, seen]: [string[], string[]] = [[], []];

    /** Writes until `work` is done, and then stops the API server. */
    async function writeDuring(plane: ControlPlane, work: () => Promise<unknown>): Promise<void> {
      let isDone = false;
      const working = work().finally(() => {
        isDone = true;
      });
      for (let count = 0; !isDone || count < 10; count += 1) {
        await create(plane, events, `e${written.length}`, event);
        written.push(`e${written.length}`);
      }
      await working;
      await plane.halt();
    }

    const { plane, since, watching } = await withEtcd(async (url) => {
      const plane = await ControlPlane.start(new URL(url).host);
      onTestFinished(() => {
        stopped.abort();
        return plane.stop();
      });
      const since = (await plane.request('GET', events)).body.metadata.resourceVersion;
      const watching = follow(plane, events, since, seen, stopped.signal);
      const args = [...target, '--from', url];
      const { promise: following, resolve } = Promise.withResolvers<void>();
      const writing = writeDuring(plane, () => following);
      await whileMigrating(args, async (migrate) => {
        await migrate.waitForOutput(/(following.*){3}/s);
        resolve();
        await writing;
        const haltedAt = performance.now();
        const finished = await quorate('migrate', ...args, '--finish');
        expect(finished).toEqual({ code: 0, output: expect.stringContaining('open for writes') });
        console.log(
          `writes paused for ${Math.round(performance.now() - haltedAt)} ms plus the API server's restart`,
        );
      });
      return { plane, since, watching };
    });

    await plane.serve(bridge.address);
    await writeDuring(plane, async () => {});
    const file = join(server.dataDir, 'kube.db');
    expect((await quorate('snapshot', file, '--format', 'etcd', ...target)).code).toBe(0);
    const prepare = (dataDir: string, flags: readonly string[]) => {
      const args = ['snapshot', 'restore', file, '--data-dir', dataDir, ...flags];
      execFileSync(/^3\.[45]\./.test(etcdVersion() ?? '') ? 'etcdctl' : 'etcdutl', args, {
        stdio: 'pipe',
      });
    };
    await withEtcd(
      async (url) => {
        await plane.serve(new URL(url).host);
        await create(plane, events, 'last', event);
        // One client has been watching all along. Another one has kept its resourceVersion from before both moves.
        const replayed: string[] = [];
        const replaying = follow(plane, events, since, replayed, stopped.signal);
        const all = [...written, 'last'];
        await expect.poll(() => [seen, replayed], { timeout: waits.recovery }).toEqual([all, all]);
        stopped.abort();
        await Promise.all([watching, replaying]);
      },
      { prepare },
    );
  },
);
