// @module-tag long
/** Calls that are in flight when the bridge shuts down. */
import { expect, it } from 'vitest';
import { startBridge } from '../../support/bridge.ts';
import { openSession, openSocket, rawCall } from '../../support/raw-grpc.ts';
import { emptyMessage, startStubService } from '../../support/stub-service.ts';

it('Ctrl-C, which npm delivers twice, does not abort a call in flight', async () => {
  const target = await startStubService();
  const requestReceived = new Promise<Parameters<typeof emptyMessage>>((resolve) => {
    target.handler = (...all) => resolve(all);
  });
  const bridge = await startBridge(target.url);
  const session = openSession(bridge.address);
  const put = rawCall(session, 'etcdserverpb.KV/Put', new Uint8Array());
  const handlerArgs = await requestReceived;
  const status = bridge.stop('SIGINT');
  const isListening = () =>
    new Promise((resolve) => {
      const socket = openSocket(bridge.address);
      socket.once('close', () => resolve(false));
      socket.once('connect', () => {
        resolve(true);
        socket.destroy();
      });
    });
  await expect.poll(isListening).toBe(false);
  void bridge.stop('SIGINT');
  await new Promise((resolve) => setTimeout(resolve, 100));
  emptyMessage(...handlerArgs);
  expect(await put).toMatchObject({ code: 0 });
  session.close();
  expect(await status).toBe(0);
  await target.stop();
});
