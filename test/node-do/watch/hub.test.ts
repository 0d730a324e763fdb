/** The rules by which a member notifies its watches (src/node-do/watch/hub.ts). */
import { create, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it, vi } from 'vitest';
import { WatchAttachmentSchema } from '../../../src/common/gen/watch_pb.js';
import { skippedRevisions } from '../../../src/common/protocol/limits.ts';
import { currentRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { firstCommands } from '../../../src/node-do/storage/recovery.ts';
import { bytes, compact, del, Machine, set, txn } from '../../kv/support.ts';
import { eventText, type FakeSocket, received, TestHub } from '../../sim/watch/hub-client.ts';

const put = (key: string, value: string) => ({
  request: { case: 'requestPut' as const, value: { key: bytes(key), value: bytes(value) } },
});
const large = (letter: string) => letter.repeat(200_000);

function start(): TestHub {
  const fixture = new TestHub(new Machine());
  fixture.apply(set('a', '1'));
  fixture.apply(set('b', '2'));
  return fixture;
}

/** Opens a watch, and discards the messages about its creation. */
function watching(
  fixture: TestHub,
  key: string,
  more: Parameters<TestHub['watch']>[3] = {},
): FakeSocket {
  const socket = fixture.open();
  fixture.watch(socket, 0, key, more);
  socket.take();
  return socket;
}

const sizeOf = ({ raw }: FakeSocket) => raw.reduce((sum, { length }) => sum + length, 0);

/** Requests pages until none is left, and returns the events by watch slot. */
async function readAll(fixture: TestHub, socket: FakeSocket, sizes: number[] = []) {
  const delivered = new Map<number, string[]>();
  for (let isMore = true; isMore;) {
    await fixture.settle();
    sizes.push(...socket.raw.map(({ length }) => length));
    isMore = false;
    for (const { tell } of socket.take()) {
      if (tell.case !== 'events') continue;
      const { slot, events, more } = tell.value;
      delivered.set(slot, [...(delivered.get(slot) ?? []), ...events.map(eventText)]);
      if (more) fixture.request(socket, { case: 'more', value: slot });
      isMore ||= more;
    }
  }
  return delivered;
}

describe('a watch from the current revision', () => {
  it("receives its key's events, starting with the revision after its creation", () => {
    const fixture = start();
    const socket = fixture.open();
    fixture.watch(socket, 5, 'a');
    fixture.apply(set('a', '3'), set('b', '4'), set('a', '5'));
    expect(received(socket)).toEqual(['hello', 'created 5 at 3', 'live 5: +a=3@4 +a=5@6']);
  });

  it.each([
    ['a', '', '+a=x@4'],
    ['a', 'c', '+a=x@4 +b=x@4'],
    ['b', '\0', '+b=x@4 +c=x@4'],
    ['', '\0', '+a=x@4 +b=x@4 +c=x@4'],
    ['b', 'c', '+b=x@4'],
  ])("covers etcd's range from %j to %j, with one message per transaction", (key, end, events) => {
    const fixture = start();
    const socket = watching(fixture, key, { end });
    fixture.apply(txn({ success: [put('a', 'x'), put('b', 'x'), put('c', 'x')] }));
    expect(received(socket)).toEqual([`live 0: ${events}`]);
  });

  it.each([
    ['in one entry of 5,000 changes', 5_000, ''],
    ['in one entry of 1,000 kB', 5, large('x')],
  ])(
    'receives a whole revision in one message, however many pages it has: %s',
    { tags: 'long' },
    (_, count, value) => {
      const fixture = start();
      const socket = watching(fixture, 'k', { end: 'l' });
      const keys = Array.from({ length: count }, (__, n) => `k${n}`);
      const success = keys.map((key) => put(key, value));
      if (value === '') for (const key of keys) fixture.machine.apply(set(key));
      fixture.hub.afterTurn();
      socket.take();
      fixture.apply(
        value === '' ? del({ key: bytes('k'), rangeEnd: bytes('l') }) : txn({ success }),
      );
      const [delivered = '', ...more] = received(socket);
      expect([delivered.split(' ').length - 2, more]).toEqual([count, []]);
    },
  );

  it('among hundreds is notified in batches of 100 per turn, in order', () => {
    const fixture = start();
    const sockets = Array.from({ length: 300 }, () => watching(fixture, 'a'));
    const notifiedAfterTurn = () => {
      fixture.hub.afterTurn();
      return sockets.filter(({ raw }) => raw.length > 0).length;
    };
    fixture.machine.apply(set('a', '3'));
    expect([notifiedAfterTurn(), notifiedAfterTurn()]).toEqual([8, 108]);
    fixture.apply(set('a', '4'));
    for (const socket of sockets)
      expect(received(socket)).toEqual(['live 0: +a=3@4', 'live 0: +a=4@5']);
  });

  it("among many is notified in order, a few at once and the rest after the writers' responses", () => {
    const fixture = start();
    const sockets = Array.from({ length: 20 }, () => watching(fixture, 'a'));
    const delivered = () => sockets.filter(({ raw }) => raw.length > 0).length;
    fixture.machine.apply(set('a', '3'));
    fixture.hub.afterTurn();
    expect([delivered(), fixture.hub.needsTurn]).toEqual([8, true]);
    // The response to a watch's request does not overtake its event.
    const last = sockets.at(-1) as FakeSocket;
    fixture.watch(last, 1, 'b');
    expect([delivered(), fixture.hub.needsTurn]).toEqual([20, false]);
    expect(received(last)).toEqual(['live 0: +a=3@4', 'created 1 at 4']);
    fixture.machine.apply(set('a', '4'));
    fixture.hub.afterTurn();
    fixture.hub.afterTurn();
    expect([delivered(), fixture.hub.needsTurn]).toEqual([20, false]);
    // The closing of its socket does not overtake it either.
    fixture.machine.apply(set('a', '5'));
    fixture.hub.afterTurn();
    fixture.hub.end();
    expect(received(last)).toEqual(['live 0: +a=4@5', 'live 0: +a=5@6']);
  });

  it('with a filter receives no message for filtered events', () => {
    const fixture = start();
    const puts = watching(fixture, 'a', { noDelete: true });
    const deletes = watching(fixture, 'a', { noPut: true, prevKv: true });
    fixture.apply(set('a', '3'));
    fixture.apply(del({ key: bytes('a') }));
    expect(received(puts)).toEqual(['live 0: +a=3@4']);
    expect(received(deletes)).toEqual(['live 0: -a@5 was 3']);
  });

  it('shares its encoded message with identical watches', () => {
    const fixture = start();
    const sockets = [1, 2, 3].map(() => watching(fixture, 'a'));
    fixture.apply(set('a', '3'));
    expect(new Set(sockets.map(({ raw }) => raw[0])).size).toBe(1);
  });

  it('receives nothing after it is canceled, and the cancellation is acknowledged', () => {
    const fixture = start();
    const socket = watching(fixture, 'a');
    fixture.request(socket, { case: 'cancel', value: 0 });
    fixture.apply(set('a', '3'));
    fixture.request(socket, { case: 'cancel', value: 9 });
    expect(received(socket)).toEqual([
      'canceled 0, compacted undefined',
      'canceled 9, compacted undefined',
    ]);
    expect(fixture.hub.sizes).toEqual({ sockets: 1, watches: 0 });
  });
});

describe('a watch from a revision', () => {
  it('in the past receives the history and then live events, each once', () => {
    const fixture = start();
    const socket = watching(fixture, 'a', { from: 1n, end: 'c' });
    const late = fixture.open();
    fixture.watch(late, 0, 'a', { from: 3n, end: 'c' });
    fixture.apply(set('a', '3'));
    expect(received(late)).toEqual([
      'hello',
      'created 0 at 3',
      'page 0 to 3: +b=2@3',
      'live 0: +a=3@4',
    ]);
    expect(received(socket)).toEqual(['live 0: +a=3@4']);
  });

  it('in the future waits for it, without delaying the progress of other watches', () => {
    const fixture = start();
    const socket = watching(fixture, 'a', { from: 6n });
    fixture.request(socket, { case: 'progress', value: true });
    fixture.apply(set('a', '3'));
    fixture.apply(set('a', '4'));
    expect(received(socket)).toEqual(['progress 3']);
    fixture.apply(set('a', '5'));
    expect(received(socket)).toEqual(['live 0: +a=5@6']);
  });

  it('that is compacted is created, and then canceled with the compact revision', () => {
    const fixture = start();
    for (let n = 0; n < 5; n += 1) fixture.apply(set('a', String(n)));
    fixture.apply(compact(5));
    const socket = fixture.open();
    fixture.watch(socket, 0, 'a', { from: 4n });
    fixture.watch(socket, 1, 'a', { from: 5n });
    expect(received(socket)).toEqual([
      'hello',
      'created 0 at 8',
      'canceled 0, compacted 5',
      'created 1 at 8',
      'page 1 to 8: +a=1@5 +a=2@6 +a=3@7 +a=4@8',
    ]);
  });

  it('reads a page at a time on request, and is synchronized when it reaches the current revision', async () => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const socket = fixture.open();
    fixture.watch(socket, 0, 'a', { from: 1n });
    await fixture.settle();
    const first = socket.take().at(-1)?.tell;
    expect(first?.case === 'events' && first.value).toMatchObject({ more: true, through: 5n });
    fixture.apply(set('a', 'last'));
    await fixture.settle();
    expect(socket.raw).toEqual([]);
    fixture.request(socket, { case: 'more', value: 0 });
    await fixture.settle();
    fixture.apply(set('a', 'now'));
    const messages = socket.take().map(({ tell }) => tell.case === 'events' && tell.value);
    expect(
      messages.map(
        (message) =>
          message && [message.live, message.more, message.through, message.events.length],
      ),
    ).toEqual([[false, true, 7n, 2]]);
    fixture.request(socket, { case: 'more', value: 0 });
    fixture.apply(set('a', 'then'));
    expect(received(socket)).toEqual(['page 0 to 9: +a=last@8 +a=now@9', 'live 0: +a=then@10']);
  });

  it('never reports a revision as complete while the next page has more of it', {
    tags: 'long',
  }, async () => {
    const fixture = start();
    const keys = 2_500;
    fixture.apply(...Array.from({ length: keys }, (_, n) => set(`k${n}`)));
    fixture.apply(del({ key: bytes('k'), rangeEnd: bytes('l') }));
    const revision = BigInt(fixture.machine.machine.revision);
    const socket = watching(fixture, 'nothing');
    fixture.watch(socket, 1, 'k', { end: 'l', from: revision });
    await fixture.settle();
    const pages = socket.take().flatMap(({ tell }) => (tell.case === 'events' ? [tell.value] : []));
    expect(pages.map(({ through }) => through - revision)).toEqual([-1n, 0n]);
    expect(pages.reduce((sum, { events }) => sum + events.length, 0)).toBe(keys);
  });

  it('is canceled if a compaction overtakes it', async () => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const socket = watching(fixture, 'a', { from: 1n });
    await fixture.settle();
    fixture.apply(compact(7));
    fixture.request(socket, { case: 'more', value: 0 });
    expect(received(socket)).toEqual(['canceled 0, compacted 7']);
  });
});

describe('watches that read the same history', () => {
  it('get one page per turn, so that other requests are served in between, and share one read', async () => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const sockets = Array.from({ length: 9 }, () => watching(fixture, 'a', { from: 1n }));
    await fixture.settle();
    const changes = vi.spyOn(fixture.machine.machine, 'changes');
    for (const socket of sockets) {
      socket.take();
      fixture.request(socket, { case: 'more', value: 0 });
    }
    const served = () => sockets.filter(({ raw }) => raw.length > 0).length;
    const counts = [served()];
    while (await fixture.turn()) counts.push(served());
    expect(counts).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 9]);
    expect(changes).toHaveBeenCalledTimes(1);
    const delivered = sockets.map(received);
    expect(delivered.every((message) => message.join() === delivered[0]?.join())).toBe(true);
    expect(delivered[0]?.join()).toMatch(/^page 0 to 7/);
  });
});

describe('previous values', () => {
  const count = 100;

  /** Each change of `k` is small, but the value that it replaces is large. */
  function large100(): TestHub {
    const fixture = start();
    for (let n = 0; n < count; n += 1) fixture.apply(set(`k${n}`, large('x')));
    return fixture;
  }
  const deleteAll = del({ key: bytes('k'), rangeEnd: bytes('l') });

  it('count toward the size of a history page', { tags: 'long' }, async () => {
    const fixture = large100();
    fixture.apply(deleteAll);
    const socket = fixture.open();
    const from = BigInt(fixture.machine.machine.revision);
    fixture.watch(socket, 0, 'k', { end: 'l', from, prevKv: true });
    const sizes: number[] = [];
    const delivered = await readAll(fixture, socket, sizes);
    expect(Math.max(...sizes)).toBeLessThan(600_000);
    expect(new Set(delivered.get(0)).size).toBe(count);
    expect(delivered.get(0)).toHaveLength(count);
  });

  it('beyond 16 MiB in one turn are read as history, and no socket is closed', {
    tags: 'long',
  }, async () => {
    const fixture = large100();
    const greedy = watching(fixture, 'k', { end: 'l', prevKv: true });
    const plain = watching(fixture, 'k', { end: 'l' });
    const late = watching(fixture, 'a', { prevKv: true });
    fixture.apply(deleteAll, set('a', '3'));
    expect(greedy.raw.length).toBe(0);
    expect(plain.raw.length).toBe(1);
    expect((await readAll(fixture, greedy)).get(0)).toHaveLength(count);
    expect(received(late)).toEqual(['page 0 to 105: +a=3@105 was 1']);
    fixture.apply(set('k', 'now'));
    expect(received(greedy)).toEqual(['live 0: +k=now@106']);
    expect([greedy, plain, late].map(({ closed }) => closed)).toEqual([null, null, null]);
  });

  it("that are deferred to history start at the watch's own revision", {
    tags: 'long',
  }, async () => {
    const fixture = large100();
    const from = BigInt(fixture.machine.machine.revision + 2);
    const socket = watching(fixture, 'a', { end: 'l', from, prevKv: true });
    fixture.apply(set('a', 'early'), deleteAll);
    const delivered = (await readAll(fixture, socket)).get(0);
    expect(delivered?.filter((line) => line.startsWith('+'))).toEqual([]);
    expect(delivered).toHaveLength(count);
  });
});

describe('progress', () => {
  it("is reported only when all of the socket's watches are synchronized", async () => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const socket = fixture.open();
    fixture.watch(socket, 0, 'b');
    fixture.watch(socket, 1, 'a', { from: 1n });
    fixture.request(socket, { case: 'progress', value: true });
    await fixture.settle();
    expect(received(socket).filter((line) => line.startsWith('progress'))).toEqual([]);
    fixture.request(socket, { case: 'more', value: 1 });
    await fixture.settle();
    fixture.request(socket, { case: 'more', value: 1 });
    await fixture.settle();
    expect(received(socket).at(-1)).toBe('progress 7');
  });

  it("is sent unrequested before a compaction passes an idle watch's position", () => {
    const fixture = start();
    const socket = watching(fixture, 'z');
    fixture.apply(set('a', '3'));
    fixture.apply(compact(4));
    expect(received(socket)).toEqual(['notice 4']);
  });

  it('is sent unrequested to each synchronized watch, even if another on its socket lags', () => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const socket = watching(fixture, 'z');
    fixture.watch(socket, 1, 'a', { from: 2n });
    socket.take();
    fixture.apply(compact(7));
    expect(received(socket)).toEqual(['page 0 to 7:']);
  });

  it.each([
    [
      'canceled',
      (fixture: TestHub) =>
        fixture.request(fixture.sockets[0] as FakeSocket, { case: 'cancel', value: 1 }),
    ],
    [
      'compacted',
      (fixture: TestHub) => {
        fixture.apply(compact(7));
        fixture.request(fixture.sockets[0] as FakeSocket, { case: 'more', value: 1 });
      },
    ],
  ])('is reported when the watch that it waits for is %s', (_, end) => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const socket = watching(fixture, 'z');
    fixture.watch(socket, 1, 'a', { from: 2n });
    fixture.request(socket, { case: 'progress', value: true });
    socket.take();
    end(fixture);
    expect(received(socket).at(-1)).toBe('progress 7');
  });

  it('is sent unrequested every thousand revisions, which bounds what a moved idle watch rereads', {
    tags: 'long',
  }, () => {
    const fixture = start();
    const socket = watching(fixture, 'z');
    for (let revision = 4; revision <= 2_500; revision += 1) fixture.apply(set('a', `${revision}`));
    expect(received(socket)).toEqual(['notice 1000', 'notice 2000']);
  });
});

describe('an object that hibernates', () => {
  it('continues its synchronized watches', () => {
    const fixture = start();
    const socket = watching(fixture, 'a', { end: 'c', prevKv: true });
    fixture.apply(set('a', '3'));
    socket.take();
    fixture.hibernate();
    fixture.apply(set('b', '4'));
    expect(received(socket)).toEqual(['live 0: +b=4@5 was 2']);
  });

  it('resumes a watch at its position in the history, and keeps waiting for its page request', async () => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const socket = watching(fixture, 'a', { from: 1n });
    await fixture.settle();
    socket.take();
    fixture.hibernate();
    await fixture.settle();
    expect(socket.raw).toEqual([]);
    fixture.request(socket, { case: 'more', value: 0 });
    await fixture.settle();
    expect(
      socket.take().map(({ tell }) => tell.case === 'events' && tell.value.events.length),
    ).toEqual([2]);
  });

  it('still responds to a pending progress request', async () => {
    const fixture = start();
    for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
    const socket = watching(fixture, 'a', { from: 1n });
    await fixture.settle();
    fixture.request(socket, { case: 'progress', value: true });
    socket.take();
    fixture.hibernate();
    fixture.request(socket, { case: 'more', value: 0 });
    await fixture.settle();
    expect(received(socket).at(-1)).toBe('progress 7');
  });

  it('closes a socket with more watches than it could keep', { tags: 'long' }, () => {
    const fixture = start();
    const few = watching(fixture, 'a');
    const many = fixture.open();
    for (let slot = 0; slot < 300; slot += 1) fixture.watch(many, slot, `k${slot}`);
    const long = watching(fixture, 'x'.repeat(17_000));
    fixture.hibernate();
    expect([few.closed, many.closed, long.closed]).toEqual([
      null,
      expect.stringContaining('1012'),
      expect.stringContaining('1012'),
    ]);
    expect(fixture.hub.sizes).toEqual({ sockets: 1, watches: 1 });
  });

  describe('with more watches on a socket than it could keep', () => {
    const idle = 300;

    function crowded(): { at: TestHub; socket: FakeSocket } {
      const fixture = start();
      const socket = fixture.open();
      for (let slot = 0; slot < idle; slot += 1) fixture.watch(socket, slot, `k${slot}`);
      return { at: fixture, socket };
    }

    /**
     * Returns the messages that the socket receives when the object wakes, which also closes it.
     */
    function messagesOnWaking(fixture: TestHub, socket: FakeSocket): string[] {
      socket.take();
      fixture.hibernate();
      expect(socket.closed).toContain('1012');
      return received(socket);
    }

    it('reports their progress if they have missed nothing', () => {
      const { at: fixture, socket } = crowded();
      fixture.watch(socket, idle, 'yet to come', { from: 1_000n });
      fixture.apply(set('a', '3'));
      expect(messagesOnWaking(fixture, socket)).toEqual(['notice 4']);
    });

    it('reports nothing while one of them has history to read', async () => {
      const { at: fixture, socket } = crowded();
      for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
      fixture.watch(socket, idle, 'a', { from: 1n });
      await fixture.settle();
      expect(messagesOnWaking(fixture, socket)).toEqual([]);
    });

    it('reports progress again once that watch has read its history', async () => {
      const { at: fixture, socket } = crowded();
      for (const letter of 'cdef') fixture.apply(set('a', large(letter)));
      fixture.watch(socket, idle, 'a', { from: 1n });
      await readAll(fixture, socket);
      expect(messagesOnWaking(fixture, socket)).toEqual(['notice 7']);
    });

    it('reports nothing if one has fallen behind since', () => {
      const { at: fixture, socket } = crowded();
      for (let slot = idle; slot < idle + 100; slot += 1) fixture.watch(socket, slot, 'a');
      fixture.apply(set('a', large('x')));
      expect(fixture.hub.behind).toBeGreaterThan(0);
      expect(messagesOnWaking(fixture, socket)).toEqual([]);
    });

    it('reports nothing if older code did not record whether they were synchronized', () => {
      const { at: fixture, socket } = crowded();
      socket.attach(
        toBinary(WatchAttachmentSchema, create(WatchAttachmentSchema, { tooMany: true })),
      );
      expect(messagesOnWaking(fixture, socket)).toEqual([]);
    });
  });
});

describe('one socket', () => {
  it.each([
    ['no message of ours', Uint8Array.of(0xff, 0xff)],
    ['an empty message', new Uint8Array()],
    ['text', null],
  ])('that sends %s is closed, without affecting others', (_, data) => {
    const fixture = start();
    const good = watching(fixture, 'a');
    const bad = watching(fixture, 'a');
    fixture.hub.onMessage(bad, data);
    fixture.apply(set('a', '3'));
    expect([bad.closed, good.closed]).toEqual(['1007 invalid message', null]);
    expect(received(good)).toEqual(['live 0: +a=3@4']);
  });

  it('that names one slot twice is closed', () => {
    const fixture = start();
    const socket = watching(fixture, 'a');
    fixture.watch(socket, 0, 'b');
    expect(socket.closed).toContain('1007');
  });

  it('that the other end has closed is forgotten, at the latest when a send fails', () => {
    const fixture = start();
    const [delivered, unnoticed] = [watching(fixture, 'a'), watching(fixture, 'a')];
    fixture.hub.closed(delivered);
    unnoticed.closed = 'gone';
    fixture.apply(set('a', '3'));
    expect(fixture.hub.sizes).toEqual({ sockets: 0, watches: 0 });
  });

  it('is never sent more than 16 MiB in one turn: it reads the rest as history', {
    tags: 'long',
  }, async () => {
    const fixture = start();
    const greedy = fixture.open();
    for (let slot = 0; slot < 100; slot += 1) fixture.watch(greedy, slot, 'a');
    greedy.take();
    const modest = watching(fixture, 'a');
    fixture.apply(set('a', large('x')));
    expect(modest.raw.length).toBe(1);
    expect(sizeOf(greedy)).toBeLessThan(16 * 2 ** 20);
    const delivered = await readAll(fixture, greedy);
    expect([...delivered.keys()].sort((a, b) => a - b)).toEqual(
      Array.from({ length: 100 }, (_, n) => n),
    );
    expect([...delivered.values()].every((lines) => lines.length === 1)).toBe(true);
    expect(greedy.closed).toBeNull();
  });

  it.each([
    [16, 60_000, 500],
    [2, 1_000_000, 60],
  ])(
    'among many shares a push limit of %s MiB with messages of %s bytes, and the rest read on request',
    { tags: 'long' },
    async (MiB, bytes, clients) => {
      const fixture = start();
      const sockets = Array.from({ length: clients }, () => watching(fixture, 'a'));
      const pushed = () => sockets.reduce((sum, socket) => sum + sizeOf(socket), 0);
      fixture.apply(set('a', 'x'.repeat(bytes)));
      expect(pushed()).toBeGreaterThan((MiB - 1) * 2 ** 20);
      await fixture.settle();
      expect(pushed()).toBeLessThanOrEqual((MiB + 1) * 2 ** 20);
      for (const socket of sockets) {
        const delivered = (await readAll(fixture, socket)).get(0);
        expect(delivered).toHaveLength(1);
      }
      // No watch stays behind because of the limit.
      fixture.apply(set('a', 'small'));
      for (const socket of sockets) expect(received(socket).length).toBe(1);
      fixture.now += 1_000;
      fixture.apply(set('a', 'later'));
      for (const socket of sockets)
        expect(received(socket)).toEqual([expect.stringMatching(/^live/)]);
      expect(fixture.hub.behind).toBe(0);
    },
  );

  it('that a Worker shares gets a small event once, and counts a large one for each watch', () => {
    const fixture = start();
    const socket = fixture.open();
    for (let slot = 1; slot <= 50; slot += 1)
      fixture.watch(socket, slot, 'a', { stream: slot, isCopied: true });
    socket.take();
    const recipients = () => socket.take().map(({ slots }) => slots.length);
    fixture.apply(set('a', 'small'));
    expect(recipients()).toEqual([50]);
    fixture.apply(set('a', 'x'.repeat(1_000_000)));
    expect([recipients(), fixture.hub.behind]).toEqual([[1, 1], 48]);
  });

  it('cannot fill the member with long keys: excess watches are refused until room is freed', {
    tags: 'long',
  }, () => {
    const fixture = start();
    const [greedy, modest] = [fixture.open(), watching(fixture, 'a')];
    const long = 'x'.repeat(2 ** 20);
    for (let slot = 0; slot < 20; slot += 1) fixture.watch(greedy, slot, long);
    expect(fixture.hub.sizes.watches).toBeLessThan(17);
    expect(received(greedy).at(-1)).toBe('canceled 19 TooManyRequests');
    fixture.request(greedy, { case: 'cancel', value: 0 });
    fixture.watch(greedy, 20, long);
    expect(received(greedy).at(-1)).toBe('created 20 at 3');
    fixture.hub.closed(greedy);
    fixture.watch(modest, 1, long);
    expect(fixture.hub.sizes).toEqual({ sockets: 1, watches: 2 });
  });

  it("cannot use up the room for another tenant's watches", { tags: 'long' }, () => {
    const [full, other] = [start(), start()];
    const [greedy, modest] = [full.open(), other.open()];
    const long = 'x'.repeat(2 ** 20);
    for (let slot = 0; slot < 17; slot += 1) full.watch(greedy, slot, long);
    expect(received(greedy).at(-1)).toBe('canceled 16 TooManyRequests');
    other.watch(modest, 0, 'a');
    expect(received(modest).at(-1)).toBe('created 0 at 3');
    other.watch(modest, 1, long);
    expect(received(modest).at(-1)).toBe('canceled 1 TooManyRequests');
  });

  it('is closed after a recovery raises the revision, because it may have seen writes that were lost', () => {
    const fixture = start();
    const seen = watching(fixture, 'a', { from: 6n });
    fixture.machine.applyEntry(
      firstCommands(currentRulesVersion, 3, { wallTime: () => 0, hasOwnClock: false }),
    );
    fixture.hub.afterTurn();
    expect(seen.closed).toBe('1012 the state was replaced');
    const back = fixture.open();
    fixture.watch(back, 0, 'a', { from: 6n });
    expect(received(back).at(-1)).toBe(`canceled 0, compacted ${3 + skippedRevisions}`);
  });

  it('is closed when the state is replaced, and when the member is removed', () => {
    const fixture = start();
    const first = watching(fixture, 'a');
    fixture.hub.resync();
    const second = watching(fixture, 'a');
    fixture.hub.end();
    expect([first.closed, second.closed]).toEqual([
      '1012 the state was replaced',
      '1012 no longer a member of the group',
    ]);
  });
});

describe('streams that share a socket', () => {
  const progress = { case: 'progress', value: true } as const;

  it('receive an event in one message, also after the object has hibernated', () => {
    const fixture = start();
    const socket = fixture.open();
    for (const slot of [1, 2]) fixture.watch(socket, slot, 'a', { stream: slot });
    fixture.watch(socket, 3, 'a', { stream: 2, prevKv: true });
    fixture.watch(socket, 4, 'b', { stream: 2 });
    socket.take();
    fixture.apply(set('a', '3'));
    expect(received(socket)).toEqual(['live 1,2: +a=3@4', 'live 3: +a=3@4 was 1']);
    fixture.hibernate();
    fixture.request(socket, { case: 'cancel', value: 1 });
    fixture.apply(set('a', '4'));
    expect(received(socket)).toEqual([
      'canceled 1, compacted undefined',
      'live 2: +a=4@5',
      'live 3: +a=4@5 was 3',
    ]);
  });

  it('receive progress independently of each other, also after the object has hibernated', async () => {
    const fixture = start();
    for (const letter of ['x', 'y', 'z']) fixture.apply(set('large', large(letter)));
    const socket = fixture.open();
    fixture.watch(socket, 1, 'large', { from: 1n, stream: 1 });
    fixture.watch(socket, 2, 'a', { stream: 2 });
    socket.take();
    fixture.request(socket, progress, 1);
    fixture.request(socket, progress, 2);
    expect(received(socket)).toEqual(['progress 6 of 2']);
    fixture.hibernate();
    fixture.request(socket, progress, 2);
    expect(received(socket)).toEqual(['progress 6 of 2']);
    fixture.request(socket, { case: 'more', value: 1 });
    await fixture.settle();
    expect(received(socket).at(-1)).toBe('progress 6 of 1');
  });
});
