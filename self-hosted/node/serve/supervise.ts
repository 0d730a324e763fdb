import { setTimeout as sleep } from 'node:timers/promises';
import { sendToWorker } from '../../../etcd/node/bridge/common/local-server.ts';
import { diskPaths } from '../../common/disk.ts';
import { monitorCertificates, monitorNodes } from '../monitor.ts';
import { rebuildCluster } from '../serving/force-new-cluster.ts';
import { serveMetricsUrls } from '../serving/metrics-urls.ts';
import { filesMaxOf } from '../serving/open-files.ts';
import { notifyReady } from '../serving/service-manager.ts';
import { keepDeletingUnusedCopies } from '../serving/unused-copies.ts';

import { anyPort, type Plan } from './plan.ts';
import type { Started } from './start.ts';

/** A longer rebuild continues after the node has reported that it is ready. */
const rebuildWaitMs = 30_000;
/** With a lower limit on open files, a few thousand clients or tenants can use them up. */
const lowFilesMax = 16_384;

/** Returns the exit code. */
export async function supervise(
  plan: Plan,
  started: Started,
  stopRequested: Promise<void>,
): Promise<number> {
  const { service, bridge, cluster, metricsToken } = started;
  const { settings, metrics, certificates, currentCertificates, selectsTenants } = plan;
  const stop = () => Promise.all([bridge?.stop(), service.stop()]);
  const metricsUrls = await serveMetricsUrls(
    metrics.map((address) => ({ ...address, tls: address.isSecure ? certificates : null })),
    { socketPath: service.bridgeSocket ?? '', apiToken: metricsToken, files: service.files },
    { current: currentCertificates, refusesTenants: selectsTenants },
  ).catch(async (error) => {
    await stop();
    throw error;
  });
  const peerTls = () => service.loaded().peer;
  if (cluster) {
    const rebuilt = rebuildCluster(settings.dataDirectory, cluster, peerTls, plan.mayRebuild).catch(
      (error: Error) =>
        console.error(`The rebuild has stopped; restart the node: ${error.message}`),
    );
    await Promise.race([
      rebuilt,
      stopRequested,
      service.ended,
      sleep(rebuildWaitMs, null, { ref: false }),
    ]);
  }
  announce(plan, started, metricsUrls);
  const { NOTIFY_SOCKET: manager } = process.env;
  if (manager) await notifyReady(manager).catch((error: Error) => console.error(error.message));
  const report = async (outage: object) => {
    const door = service.frameDoor();
    return !!door && !door.stopping.aborted && sendToWorker(door.path, diskPaths.outage, outage);
  };
  const removed = cluster ? [monitorNodes(settings.dataDirectory, cluster, peerTls, report)] : [];
  if (cluster) void keepDeletingUnusedCopies(settings.dataDirectory, cluster, peerTls, console.log);
  void monitorCertificates('--', () => service.loaded().client ?? currentCertificates());
  void monitorCertificates('--peer-', peerTls);
  const event = await Promise.race([stopRequested, service.ended, ...removed]);
  // Both finish their calls first, and the bridge's calls need workerd.
  await stop();
  if (event === undefined) return 0;
  if (event instanceof Error) throw event;
  console.error(`workerd exited unexpectedly (${event.signal ?? `exit code ${event.code}`})`);
  return 1;
}

function announce(
  { settings, env, http, httpUse }: Plan,
  { service, bridge }: Started,
  metricsUrls: readonly string[],
): void {
  if (bridge === null) console.log(`Quorate is listening on ${service.url}`);
  else {
    console.log(`Quorate is listening on ${bridge.urls.join()} for gRPC and HTTP`);
    if (httpUse !== 'bridgeOnly') console.log(`The HTTP-only port is ${service.url}`);
  }
  if (metricsUrls.length > 0) console.log(`Metrics and health checks are at ${metricsUrls.join()}`);
  const filesMax = filesMaxOf(process.pid);
  if (filesMax < lowFilesMax)
    console.warn(
      `Warning: this node may open only ${filesMax} files. It refuses clients near that limit, and a burst of tenants can make it exit. Raise the hard limit to at least ${lowFilesMax} with LimitNOFILE in a systemd unit, --ulimit nofile in Docker, or ulimit -n in a root shell`,
    );
  if (http !== anyPort && httpUse !== 'bridgeOnly' && filesMax < lowFilesMax)
    console.warn(
      `Warning: this node also exits if clients of the HTTP-only port ${service.url} use up its files. Raise the limit, or put a proxy that limits connections in front of that port`,
    );
  if (settings.backups && !env.BACKUP_EVERY)
    console.warn(
      'QUORATE_BACKUP_TO is set without QUORATE_BACKUP_EVERY: you can restore existing backups, but no new ones will be created',
    );
}
