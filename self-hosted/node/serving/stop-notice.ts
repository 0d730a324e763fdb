/**
 * Tells the Worker that its node is stopping (self-hosted/worker/member/open-sockets.ts).
 *
 * By default, systemd sends SIGTERM to workerd too, which then accepts no new request. So one request
 * is always open, and the notice is its body.
 */
import { request } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { diskPaths } from '../../common/disk.ts';

/** A workerd that alone gets SIGTERM waits for the open request, so that must end by itself. */
const openMs = 1_000;
const deliveryTimeoutMs = 500;

/** Returns the function that sends the notice. `ended` resolves when workerd has exited. */
export function prepareStopNotice(socketPath: string, ended: Promise<unknown>) {
  const stopping = new AbortController();
  let isOver = false;
  void ended.then(() => {
    isOver = true;
    stopping.abort();
  });

  async function keepRequestOpen(): Promise<void> {
    while (!isOver) {
      const open = request({ socketPath, path: diskPaths.stopping, method: 'POST', agent: false });
      const closed = new Promise((resolve) => open.on('error', resolve).on('close', resolve));
      open.flushHeaders();
      await sleep(openMs, null, { signal: stopping.signal }).catch(() => {});
      isOver = stopping.signal.aborted;
      open.end(JSON.stringify(isOver));
      await closed;
    }
  }

  const delivered = keepRequestOpen();
  return async (): Promise<void> => {
    stopping.abort();
    await Promise.race([delivered, sleep(deliveryTimeoutMs, null, { ref: false })]);
  };
}
