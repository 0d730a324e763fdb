/** The WebSockets of /v1/watch and /v3/watch in the real runtime. */
import { SELF } from 'cloudflare:test';
import { describe, expect, it, onTestFinished } from 'vitest';
import { memoryBudget } from '../../../src/common/memory/budget.ts';

class Socket {
  readonly messages: Record<string, unknown>[] = [];
  closed: number | null = null;
  readonly protocol: string | null;
  private readonly socket: WebSocket;
  private wake: () => void = () => {};

  private constructor(socket: WebSocket, protocol: string | null) {
    this.socket = socket;
    this.protocol = protocol;
    socket.addEventListener('message', ({ data }) => {
      this.messages.push(JSON.parse(String(data)));
      this.wake();
    });
    socket.addEventListener('close', ({ code }) => {
      this.closed = code;
      this.wake();
    });
    socket.accept();
  }

  static async open(path: string, protocol?: string): Promise<Socket> {
    const headers: Record<string, string> = { upgrade: 'websocket' };
    if (protocol !== undefined) headers['sec-websocket-protocol'] = protocol;
    const response = await SELF.fetch(`http://quorate${path}`, { headers });
    if (!response.webSocket) throw new Error(`answered ${response.status}`);
    return new Socket(response.webSocket, response.headers.get('sec-websocket-protocol'));
  }

  send(message: unknown): void {
    this.socket.send(typeof message === 'string' ? message : JSON.stringify(message));
  }

  close(): void {
    this.socket.close(1000, 'done');
  }

  async next(): Promise<Record<string, unknown>> {
    while (this.messages.length === 0) await this.change();
    return this.messages.shift() ?? {};
  }

  async untilClosed(): Promise<number> {
    while (this.closed === null) await this.change();
    return this.closed;
  }

  private change(): Promise<void> {
    return new Promise((resolve) => {
      this.wake = resolve;
    });
  }
}

const put = (tenant: string, key: string, value: string) =>
  SELF.fetch(`http://quorate/t/${tenant}/v1/kv/${key}`, { method: 'PUT', body: value });

describe('a socket of /v1/watch', () => {
  it('carries many watches, each under its own id', async () => {
    const socket = await Socket.open('/t/many/v1/watch', 'kv.v1');
    expect(socket.protocol).toBe('kv.v1');
    socket.send({ op: 'watch', id: 'one', key: 'a' });
    socket.send({ op: 'watch', id: 2, prefix: '', only: 'put', prev: true });
    expect([await socket.next(), await socket.next()]).toMatchObject([
      { op: 'created', id: 'one' },
      { op: 'created', id: 2 },
    ]);
    await put('many', 'a', '1');
    const changes = [await socket.next(), await socket.next()];
    expect(changes.map(({ id }) => id).sort()).toEqual([2, 'one']);
    expect(changes[0]).toMatchObject({
      op: 'change',
      events: [{ type: 'put', key: 'a', value: '1' }],
    });
    socket.send({ op: 'cancel', id: 2 });
    expect(await socket.next()).toEqual({ op: 'canceled', id: 2 });
    await put('many', 'b', '1');
    await put('many', 'a', '2');
    expect(await socket.next()).toMatchObject({ op: 'change', id: 'one' });
    socket.close();
  });

  it("reports its watches' progress after all earlier events", async () => {
    const socket = await Socket.open('/t/far/v1/watch');
    socket.send({ op: 'progress' });
    expect(await socket.next()).toEqual({ op: 'progress' });
    socket.send({ op: 'watch', id: 1, key: 'a' });
    const { revision } = await socket.next();
    socket.send({ op: 'progress' });
    expect(await socket.next()).toEqual({ op: 'progress', revision });
    await put('far', 'a', '1');
    expect(await socket.next()).toMatchObject({ op: 'change', revision: Number(revision) + 1 });
    socket.send({ op: 'progress' });
    expect(await socket.next()).toEqual({ op: 'progress', revision: Number(revision) + 1 });
    socket.close();
  });

  it('reports compacted history, and stays usable', async () => {
    for (let n = 0; n < 4; n += 1) await put('compacted', 'a', String(n));
    await SELF.fetch('http://quorate/t/compacted/v3/kv/compaction', {
      method: 'POST',
      body: '{"revision":"4"}',
    });
    const socket = await Socket.open('/t/compacted/v1/watch');
    socket.send({ op: 'watch', id: 1, key: 'a', from: 2 });
    await socket.next();
    expect(await socket.next()).toEqual({ op: 'compacted', id: 1, compact_revision: 4 });
    socket.send({ op: 'watch', id: 1, key: 'a', from: 5 });
    await socket.next();
    expect(await socket.next()).toMatchObject({ op: 'change', id: 1, revision: 5 });
    socket.close();
  });

  it.each([
    ['no JSON', '{'],
    ['no operation of ours', { op: 'subscribe', id: 1 }],
    ['no id', { op: 'watch', key: 'a' }],
    ['no keys', { op: 'watch', id: 1 }],
    ['an empty key', { op: 'watch', id: 1, key: '' }],
    ['keys named twice', { op: 'watch', id: 1, key: 'a', prefix: 'b' }],
    ['an inverted range', { op: 'watch', id: 1, start: 'b', end: 'a' }],
    ['a wrong type', { op: 'watch', id: 1, key: 7 }],
    ['a revision of nought', { op: 'watch', id: 1, key: 'a', from: 0 }],
    ['a member we do not know', { op: 'watch', id: 1, key: 'a', limit: 1 }],
    ['no base64', { op: 'watch', id: 1, key: '*', encoding: 'base64' }],
    ['an id nobody has', { op: 'cancel', id: 'x' }],
    ['too much', { op: 'watch', id: 1, key: 'x'.repeat(70_000) }],
  ])('returns an error for %s, and stays open', async (_, message) => {
    const socket = await Socket.open('/t/wrong/v1/watch');
    socket.send(message);
    expect(await socket.next()).toMatchObject({ op: 'error', code: expect.any(String) });
    socket.send({ op: 'watch', id: 1, key: 'a' });
    expect(await socket.next()).toMatchObject({ op: 'created', id: 1 });
    socket.send({ op: 'watch', id: 1, key: 'a' });
    expect(await socket.next()).toMatchObject({ op: 'error', id: 1, code: 'bad-request' });
    socket.close();
  });

  it('accepts 4 MiB of keys, and returns errors beyond that', { tags: 'long' }, async () => {
    const socket = await Socket.open('/t/long/v1/watch');
    // Both ends of a prefix count.
    for (let id = 0; id <= 35; id += 1)
      socket.send({ op: 'watch', id, prefix: String(id).padEnd(60_000, 'x') });
    const ops: unknown[] = [];
    while (ops.length <= 35) ops.push((await socket.next()).op);
    expect(ops.filter((op) => op === 'error')).toHaveLength(2);
    socket.close();
  });

  it('is closed after many invalid messages', async () => {
    const socket = await Socket.open('/t/wrong/v1/watch');
    for (let n = 0; n < 32; n += 1) socket.send('{');
    expect(await socket.untilClosed()).toBe(1008);
  });

  it('is closed with an overflow after 32 MiB without a valid receipt, but stays open with receipts', {
    tags: 'long',
  }, async () => {
    // With Cloudflare's budget, the limit for all sockets together would be reached first.
    const budget = memoryBudget();
    const { bytes } = budget;
    budget.bytes = 512 * 2 ** 20;
    onTestFinished(() => {
      budget.bytes = bytes;
    });
    const open = () => Socket.open('/t/flood/v1/watch');
    const [withoutAcks, withInvalidAcks, reading] = [await open(), await open(), await open()];
    for (const socket of [withoutAcks, withInvalidAcks, reading]) {
      socket.send({ op: 'watch', id: 1, key: 'a' });
      await socket.next();
    }
    let receipts = 0;
    for (let n = 0; n < 36; n += 1) {
      await put('flood', 'a', 'x'.repeat(1_000_000));
      const { op, receipt } = await reading.next();
      expect(op).toBe('change');
      if (withInvalidAcks.closed === null)
        for (const ack of [{ op: 'ack' }, { op: 'ack', receipt: 'x' }]) withInvalidAcks.send(ack);
      if (receipt === undefined) continue;
      reading.send({ op: 'ack', receipt });
      receipts += 1;
    }
    for (const socket of [withoutAcks, withInvalidAcks]) {
      expect(await socket.untilClosed()).toBe(1013);
      expect(socket.messages.at(-1)).toEqual({ op: 'overflow' });
      expect(socket.messages.length).toBe(35);
    }
    expect(receipts).toBe(7);
    expect(reading.closed).toBeNull();
    reading.close();
  });

  it('of another protocol is refused', async () => {
    await expect(Socket.open('/t/wrong/v1/watch', 'mqtt')).rejects.toThrow('400');
  });
});

describe('a socket of /v3/watch', () => {
  it('accepts requests one by one, and is closed on an invalid one', async () => {
    const socket = await Socket.open('/t/etcd/v3/watch');
    socket.send({ create_request: { key: btoa('a') } });
    expect(await socket.next()).toMatchObject({ result: { created: true } });
    socket.send({ create_request: { key: btoa('b') } });
    expect(await socket.next()).toMatchObject({ result: { created: true, watch_id: '1' } });
    await put('etcd', 'b', '1');
    expect(await socket.next()).toMatchObject({ result: { watch_id: '1', events: [{}] } });
    socket.send({ cancel_request: { watch_id: 1 } });
    expect(await socket.next()).toMatchObject({ result: { watch_id: '1', canceled: true } });
    socket.send('{"create_request":');
    expect(await socket.untilClosed()).toBe(1007);
  });
});
