/** WebSocket flow control: the router limits the bytes that a client has not acknowledged. */
import { beforeEach, describe, expect, it } from 'vitest';
import {
  memoryBudget,
  resetMemoryBudget,
  selfHostedBudgetBytes,
} from '../../../src/common/memory/budget.ts';
import { BoundedSocket, PacedSocket } from '../../../src/router/http/web-socket.ts';

const windowBytes = 10;
const MiB = 1024 * 1024;

beforeEach(() => {
  resetMemoryBudget(selfHostedBudgetBytes);
});

function recorder() {
  const sent: number[] = [];
  const receipts: string[] = [];
  const send = (data: string | Uint8Array) => {
    if (typeof data === 'string') receipts.push(data);
    else sent.push(data.length);
  };
  return { sent, receipts, socket: { send } as unknown as WebSocket };
}

function paced() {
  const { sent, receipts, socket } = recorder();
  const sender = new PacedSocket(socket, windowBytes);
  return {
    sent,
    receipts,
    to: sender,
    send: (bytes: number) => sender.send(new Uint8Array(bytes)),
  };
}

const settled = () => new Promise<void>((resolve) => setTimeout(resolve));

describe('a paced socket', () => {
  it('sends at most one window, and resumes when the receipt is returned', async () => {
    const { sent, receipts, to: sender, send } = paced();
    const all = (async () => {
      for (const bytes of [6, 5, 1, 30, 2]) await send(bytes);
    })();
    await settled();
    expect(sent).toEqual([6, 5]);
    for (const count of [1, 2, 3]) {
      expect(receipts.length).toBe(count);
      sender.returned(receipts[count - 1] as string);
      await settled();
    }
    await all;
    expect(sent).toEqual([6, 5, 1, 30, 2]);
  });

  it('ignores guessed and repeated receipts', async () => {
    const { sent, receipts, to: sender, send } = paced();
    await send(10);
    const next = send(10);
    for (const forged of ['', 'receipt ', 'receipt 1']) sender.returned(forged);
    await settled();
    expect(sent).toEqual([10]);
    const [first] = receipts as [string];
    sender.returned(first);
    expect(await next).toBe(true);
    const last = send(1);
    sender.returned(first);
    await settled();
    expect(sent).toEqual([10, 10]);
    sender.gone();
    expect(await last).toBe(false);
  });

  it('releases blocked senders when the client disconnects', async () => {
    const { sent, to: sender, send } = paced();
    await send(10);
    const next = send(1);
    sender.gone();
    expect(await next).toBe(false);
    expect(await send(1)).toBe(false);
    expect(sent).toEqual([10]);
  });
});

describe('a bounded socket', () => {
  it('sends 32 MiB and one more message to a client that does not read', () => {
    const { sent, socket } = recorder();
    const sender = new BoundedSocket(socket);
    for (let n = 0; n < 100; n += 1) sender.send(new Uint8Array(3 * MiB));
    expect(sent.length).toBe(11);
  });

  it('frees the bytes that were sent before a returned receipt', () => {
    const { sent, socket } = recorder();
    const sender = new BoundedSocket(socket);
    let last: string | null = null;
    for (let n = 0; n < 100; n += 1) {
      const receipt = sender.receiptWith(3 * MiB);
      expect(sender.send(new Uint8Array(3 * MiB))).toBe(true);
      // The client is slow, and has not read what was sent after this receipt.
      if (last !== null && n % 4 === 3) sender.returned(last);
      last = receipt ?? last;
    }
    for (let n = 0; n < 100; n += 1) sender.send(new Uint8Array(3 * MiB));
    expect(sent.length).toBeLessThan(100 + 12);
  });
});

/** Creates 150 sockets that no client reads. Their buffers are freed only when they are cut off. */
function crowd() {
  const [crowded, cut] = [[] as number[], [] as number[]];
  const sockets = Array.from({ length: 150 }, (_, at) => {
    const socket = new BoundedSocket(recorder().socket);
    const bytes = { staying: 0, leaving: 0 };
    void socket.crowdedOut.then(() => {
      crowded.push(at);
      bytes.leaving = bytes.staying;
      bytes.staying = 0;
      socket.gone();
    });
    void socket.cutOff.then(() => {
      cut.push(at);
      bytes.leaving = 0;
    });
    return { socket, bytes };
  });
  const message = new Uint8Array(200_000);
  const sendAll = async () => {
    for (const [at, { socket, bytes }] of sockets.entries()) {
      // The first one is sent twice as much.
      const length = (at === 0 ? 2 : 1) * 100_000;
      if (socket.send(message.subarray(0, length))) bytes.staying += length;
      await Promise.resolve();
    }
    await settled();
  };
  return { sockets, crowded, cut, sendAll };
}

describe('sockets whose clients do not read', () => {
  it('share 128 MiB of unread data, and the socket with the most is evicted', async () => {
    const { sockets, crowded, sendAll } = crowd();
    for (let round = 1; round <= 30; round += 1) {
      await sendAll();
      expect(sockets.reduce((sum, { bytes }) => sum + bytes.staying, 0)).toBeLessThanOrEqual(
        128 * MiB,
      );
    }
    expect(crowded[0]).toBe(0);
    expect(crowded.length).toBeLessThan(150);
    for (const { socket } of sockets) socket.closed();
  });

  it('buffer at most 192 MiB, including evicted sockets that have not closed', async () => {
    const { sockets, cut, sendAll } = crowd();
    for (let round = 1; round <= 100; round += 1) {
      await sendAll();
      const buffered = sockets.reduce((sum, { bytes }) => sum + bytes.staying + bytes.leaving, 0);
      expect(buffered).toBeLessThanOrEqual(192 * MiB);
      expect(memoryBudget().unread.bytes).toBe(buffered);
    }
    expect(cut[0]).toBe(0);
    for (const { socket } of sockets) socket.closed();
  });

  it('do not evict a client that reads, which gets receipts more often', async () => {
    const others = Array.from({ length: 4 }, () => new BoundedSocket(recorder().socket));
    for (const other of others)
      for (let n = 0; n < 30; n += 1) expect(other.send(new Uint8Array(MiB))).toBe(true);
    const reading = new BoundedSocket(recorder().socket);
    let receipts = 0;
    for (let n = 0; n < 100; n += 1) {
      const receipt = reading.receiptWith(MiB);
      expect(reading.send(new Uint8Array(MiB))).toBe(true);
      if (receipt === null) continue;
      receipts += 1;
      reading.returned(receipt);
    }
    expect(receipts).toBe(100);
    for (const socket of [reading, ...others]) socket.closed();
  });

  it("do not evict any of 1,000 clients that read, even with Cloudflare's budget", () => {
    resetMemoryBudget();
    const sockets = Array.from({ length: 1_000 }, () => new BoundedSocket(recorder().socket));
    const message = new Uint8Array(4_000);
    let refused = 0;
    for (let round = 0; round < 50; round += 1)
      for (const socket of sockets) {
        const receipt = socket.receiptWith(message.length);
        if (!socket.send(message)) refused += 1;
        if (receipt !== null) socket.returned(receipt);
      }
    for (const socket of sockets) socket.closed();
    expect([refused, memoryBudget().unread.bytes]).toEqual([0, 0]);
  });

  it("shrink other sockets' windows while memory is scarce", async () => {
    const others = Array.from({ length: 4 }, () => new BoundedSocket(recorder().socket));
    const sender = new PacedSocket(recorder().socket, 8 * MiB);
    for (let n = 0; n < 6; n += 1) await sender.send(new Uint8Array(MiB / 2));
    for (const other of others) for (let n = 0; n < 30; n += 1) other.send(new Uint8Array(MiB));
    let isSent = false;
    const next = sender.send(new Uint8Array(1)).then(() => {
      isSent = true;
    });
    await settled();
    expect(isSent).toBe(false);
    for (const socket of others) socket.closed();
    sender.gone();
    await next;
    sender.closed();
  });
});
