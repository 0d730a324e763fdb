// @module-tag nightly
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';
import { withNodes } from '../../support/nodes.ts';
import type { Server } from '../../support/server.ts';

/** A leader stays busy, becomes idle, or is evicted between these writes. */
const pausesMs = [400, 3_000, 25_000];

test('a node that stops for a minute causes one alert and one recovery for each follower', async () => {
  const alerts: { name: string; attention: string[] }[] = [];
  const pager = createServer(async (request, response) => {
    alerts.push(JSON.parse(await text(request)).data);
    response.end();
  });
  await once(pager.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void pager.close());
  const ALERT_URL = `http://127.0.0.1:${(pager.address() as AddressInfo).port}/`;

  async function stopOneNode(servers: Server[]) {
    const [{ url }, , stopped] = servers as [Server, Server, Server];
    const send = async (method: string, path: string, body: string | null = null) => {
      const headers = { authorization: 'Bearer secret' };
      return (await fetch(url + path, { method, headers, body })).text();
    };
    const names: string[] = [];
    for (let at = 0; names.length < pausesMs.length; at += 1) {
      await send('PUT', `/admin/tenants/t${at}?timeout=30s`, '{"size":3}');
      await send('PUT', `/t/t${at}/v1/kv/k`, '1');
      const { members } = JSON.parse(await send('GET', `/t/t${at}/v1/status`));
      const { region: node } = members.find(({ role }: { role: string }) => role === 'leader');
      expect(['a', 'b', 'c']).toContain(node);
      if (node !== 'c') names.push(`t${at}`);
    }
    let isWriting = true;
    const writers = names.map(async (name, at) => {
      for (; isWriting; await sleep(pausesMs[at])) await send('PUT', `/t/${name}/v1/kv/k`, '1');
    });
    await stopped.kill9();
    await sleep(60_000);
    await stopped.restart();
    await sleep(30_000);
    isWriting = false;
    await Promise.all(writers);
    const alertsOf = (name: string) =>
      alerts.filter((alert) => alert.name === name).map(({ attention }) => attention);
    expect(names.map(alertsOf)).toEqual(names.map(() => [['silent-member'], []]));
  }
  await withNodes(stopOneNode, undefined, { ALERT_URL, API_TOKEN: 'secret' });
});
