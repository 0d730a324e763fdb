// @module-tag long
/** A client of the gRPC bridge, whose connections outlast the replacement of `default`. */
import { once } from 'node:events';
import { Etcd3 } from 'etcd3';
import { expect, it, onTestFinished, vi } from 'vitest';
import { startBridge } from '../../support/bridge.ts';
import { withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const env = { API_TOKEN: 'secret', OPEN_DEFAULT: 'true' };

it('open watches are canceled, and later calls and watches reach the successor', () =>
  withServer({ members: 1, env }, async (server) => {
    const bridge = await startBridge(server.url);
    const client = new Etcd3({ hosts: `http://${bridge.address}` });
    onTestFinished(async () => {
      client.close();
      await bridge.stop();
    });
    const expectWatchable = async (value: string) => {
      const watcher = await client.watch().key('k').create();
      const event = once(watcher, 'put');
      await client.put('k').value(value);
      expect(String((await event)[0].value)).toBe(value);
      return watcher;
    };
    const canceled = once(await expectWatchable('old'), 'error');
    const headers = { authorization: 'Bearer secret' };
    const url = `${server.url}/admin/tenants/default`;
    expect((await fetch(url, { method: 'DELETE', headers })).status).toBe(200);
    expect(String((await canceled)[0])).toContain('the tenant was deleted');
    expect(await Promise.all([client.get('k'), client.get('k')])).toEqual([null, null]);
    await (await vi.waitFor(() => expectWatchable('new'), { timeout: waits.recovery })).cancel();

    // A new router starts at the old group, and its first request still succeeds.
    await bridge.stop();
    await server.restart();
    const body = JSON.stringify({ create_request: { key: 'aw==', start_revision: 1 } });
    const watch = await fetch(`${server.url}/v3/watch`, { method: 'POST', body });
    let text = '';
    for await (const chunk of watch.body as AsyncIterable<Uint8Array>) {
      text += Buffer.from(chunk).toString();
      if (text.includes('events') || text.includes('canceled')) break;
    }
    expect(text).toContain(btoa('new'));
    await server.restart();
    expect((await fetch(`${server.url}/v1/kv/k`, { method: 'PUT', body: 'x' })).status).toBe(200);

    // A call on a socket is not repeated, so the router checks the group before it accepts one.
    await server.restart();
    const socket = new WebSocket(`${server.url}/v3/kv/range`);
    await once(socket, 'open');
    socket.send('{"key":"aw=="}');
    expect((await once(socket, 'message'))[0].data).toContain('"count":"1"');
    expect(server.log()).not.toMatch(/uncaught|never consumed/i);
  }));
