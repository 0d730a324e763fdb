/** Checks whether ports are already in use. */
import { once } from 'node:events';
import { createServer, type Server } from 'node:net';
import { listenOptions } from '../../../cli/system/any-address.ts';

export interface WantedPort {
  readonly host: string;
  readonly port: number;
  /** Advice for the operator if the port is in use. The default is to set PORT. */
  readonly advice?: string | undefined;
}

/** Throws if a port is in use or is listed twice. Port 0 is always free. */
export async function refuseUsedPorts(wanted: readonly WantedPort[]): Promise<void> {
  const probes: Server[] = [];
  try {
    for (const { host, port, advice = 'set PORT to a free port' } of wanted) {
      if (port === 0) continue;
      // Clients keep connecting during a restart, and an open connection would keep the probe from closing.
      const probe = createServer((client) => client.destroy()).listen(listenOptions(host, port));
      await once(probe, 'listening').catch((error: Error) => {
        throw new Error(`${error.message}; ${advice}`);
      });
      probes.push(probe);
    }
  } finally {
    await Promise.all(probes.map((probe) => once(probe.close(), 'close')));
  }
}

export async function arePortsFree(wanted: readonly WantedPort[]): Promise<boolean> {
  return refuseUsedPorts(wanted).then(
    () => true,
    () => false,
  );
}
