/** WatchSession, which holds one client's watches in the Worker. */

import { afterEach, describe, expect, it, vi } from 'vitest';
import { defaultTenant } from '../../../src/common/protocol/member.ts';
import { anonymous } from '../../../src/group/credentials.ts';
import { WatchSession } from '../../../src/group/watch/session.ts';
import type { WatchMessage } from '../../../src/watch/message.ts';
import type { SessionOptions } from '../../../src/watch/session.ts';
import { bytes, compact, del, set, text } from '../../kv/support.ts';
import { hintFor } from '../../support/isolate.ts';
import { Random } from '../../support/random.ts';
import { Group } from './group.ts';

const sessions: WatchSession[] = [];

function sessionOn(group: Group, more: Partial<SessionOptions> = {}): WatchSession {
  const session = new WatchSession({
    env: group.env,
    tenant: defaultTenant,
    credentials: anonymous,
    ...more,
  });
  sessions.push(session);
  return session;
}

afterEach(() => {
  for (const session of sessions.splice(0)) session.close();
  vi.useRealTimers();
});

const spec = (key: string, from = 0, end = '') => ({
  key: bytes(key),
  rangeEnd: bytes(end),
  from: BigInt(from),
});

const macrotask = () => new Promise((resolve) => setImmediate(resolve));

function summarize(message: WatchMessage | null): string {
  switch (message?.type) {
    case 'events': {
      const events = message.events.map(
        ({ type, kv }) =>
          `${type === 1 ? '-' : '+'}${text(kv?.key ?? bytes(''))}@${kv?.modRevision}`,
      );
      return `${message.slot} at ${message.header.revision}: ${events.join(' ')}`;
    }
    case 'created':
    case 'canceled':
      return `${message.type} ${message.slot}`;
    case 'compacted':
      return `compacted ${message.slot}, ${message.compactRevision} is left`;
    case 'progress':
      return `progress ${message.header.revision}`;
    case 'located':
      return `located ${message.token} at ${message.header.revision}`;
    default:
      return message?.type ?? 'end';
  }
}

async function read(session: WatchSession, count: number): Promise<string[]> {
  const lines: string[] = [];
  while (lines.length < count) lines.push(summarize(await session.next()));
  return lines;
}

describe('a session', () => {
  it('reports the creation first, and then events in revision order', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    expect(await read(session, 1)).toEqual(['created 0']);
    await group.apply(set('a'), set('b'), set('a'));
    expect(await read(session, 2)).toEqual(['0 at 2: +a@2', '0 at 4: +a@4']);
  });

  it.each([true, false])(
    'ends on leader loss only if it requires a leader (%s)',
    async (requireLeader) => {
      const group = new Group();
      const session = sessionOn(group, { requireLeader });
      session.watch(0, spec('a'));
      expect(await read(session, 1)).toEqual(['created 0']);
      group.notifyNoLeader();
      await group.apply(set('a'));
      expect(await read(session, 1)).toEqual([requireLeader ? 'noLeader' : '0 at 2: +a@2']);
      if (requireLeader) expect(await session.next()).toBeNull();
    },
  );

  it('that requires a leader ends on leader loss, even without a watch', async () => {
    const group = new Group();
    const session = sessionOn(group, { requireLeader: true });
    await expect.poll(() => group.wires.length).toBe(1);
    group.notifyNoLeader();
    expect(await read(session, 1)).toEqual(['noLeader']);
  });

  it("merges historical revisions, and reports the store's current revision", async () => {
    const group = new Group();
    for (const letter of 'cdefg') await group.apply(set('a', letter.repeat(40_000)));
    const session = sessionOn(group);
    session.watch(0, spec('a', 1));
    const received = await read(session, 2);
    expect(received).toEqual(['created 0', '0 at 6: +a@2 +a@3 +a@4 +a@5 +a@6']);
  });

  it('stops merging large pages while many other watches hold such pages', async () => {
    const group = new Group();
    for (const letter of 'cde') await group.apply(set('a', letter.repeat(300_000)));
    const sessions = Array.from({ length: 40 }, () => sessionOn(group));
    for (const session of sessions) session.watch(0, spec('a', 1));
    const received = await Promise.all(sessions.map((session) => read(session, 2)));
    const joined = '0 at 4: +a@2 +a@3 +a@4';
    expect(received.filter(([, events]) => events === joined).length).toBeLessThan(30);
    expect(received.map(([, events]) => events)).toContain('0 at 4: +a@2 +a@3');
    for (const session of sessions) session.close();
    const alone = sessionOn(group);
    alone.watch(0, spec('a', 1));
    expect(await read(alone, 2)).toEqual(['created 0', joined]);
  });

  it('never delivers part of a revision, however many pages it takes', {
    tags: 'long',
  }, async () => {
    const group = new Group();
    await group.apply(...Array.from({ length: 2_500 }, (_, n) => set(`k${n}`)));
    await group.apply(del({ key: bytes('k'), rangeEnd: bytes('l') }));
    const session = sessionOn(group);
    session.watch(0, spec('k', 2_502, 'l'));
    await read(session, 1);
    // One of the two pages has arrived when the socket is cut.
    await macrotask();
    group.cutAll();
    const message = await session.next();
    expect(summarize(message).split(' ').length - 3).toBe(2_500);
  });

  it('resumes on a new socket without gaps or duplicates', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    await group.apply(set('a'));
    await macrotask();
    group.cutAll();
    await group.apply(set('a'));
    await group.apply(set('a'));
    expect(await read(session, 2)).toEqual(['0 at 2: +a@2', '0 at 4: +a@3 +a@4']);
    expect(group.wires.length).toBe(2);
  });

  it('fetches events again that were lost in flight', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    await group.apply(set('a'));
    // Before the message has arrived.
    group.cutAll();
    expect(await read(session, 1)).toEqual(['0 at 2: +a@2']);
  });

  it('finds the leader when its member becomes unreachable', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    group.down.add(1);
    group.cutAll();
    await group.apply(set('a'));
    expect(await read(session, 1)).toEqual(['0 at 2: +a@2']);
    expect(group.socketSlots.at(0)).toBe(1);
    expect(group.socketSlots.at(-1)).not.toBe(1);
  });

  it.each([
    ['before its page is requested', 1],
    ['while its page is in flight', 0],
  ])('reads all other histories when one watch is canceled %s', async (_, canceled) => {
    const group = new Group();
    for (const letter of 'cdefgh') await group.apply(set('a', letter.repeat(200_000)));
    const session = sessionOn(group);
    for (const slot of [0, 1, 2]) session.watch(slot, spec('a', 1));
    session.cancel(canceled);
    const waiting = new Set([0, 1, 2]);
    waiting.delete(canceled);
    const reading = (async () => {
      for await (const message of session)
        if (message.type === 'events' && message.events.at(-1)?.kv?.modRevision === 7n)
          waiting.delete(message.slot);
    })();
    for (let n = 0; n < 100 && waiting.size > 0; n += 1) await macrotask();
    expect([...waiting]).toEqual([]);
    session.close();
    await reading;
  });

  it('reports a compacted start revision once', async () => {
    const group = new Group();
    for (let n = 0; n < 5; n += 1) await group.apply(set('a'));
    await group.apply(compact(4));
    const session = sessionOn(group);
    session.watch(0, spec('a', 2));
    expect(await read(session, 2)).toEqual(['created 0', 'compacted 0, 4 is left']);
    expect(session.size).toBe(0);
  });

  it.each([
    ['alone', []],
    ['beside one that begins later', [spec('b', 1_000)]],
  ])(
    'that was idle during a compaction, %s, reconnects without being canceled',
    async (_, more) => {
      const group = new Group();
      const session = sessionOn(group);
      session.watch(0, spec('z'));
      for (const [index, other] of more.entries()) session.watch(index + 1, other);
      await read(session, 1 + more.length);
      for (let n = 0; n < 5; n += 1) await group.apply(set('a'));
      await group.apply(compact(6));
      await macrotask();
      group.cutAll();
      await group.apply(set('z'));
      expect(await read(session, 1)).toEqual(['0 at 7: +z@7']);
    },
  );

  it('with hundreds of idle watches is not canceled when a compaction wakes the member', {
    tags: 'long',
  }, async () => {
    const group = new Group();
    const session = sessionOn(group);
    const count = 300;
    for (let slot = 0; slot < count; slot += 1) session.watch(slot, spec(`z${slot}`));
    await read(session, count);
    for (let n = 0; n < 5; n += 1) await group.apply(set('a'));
    group.hibernate();
    await group.apply(compact(6));
    for (let n = 0; n < 9; n += 1) await macrotask();
    await group.apply(set('z7'));
    expect(await read(session, 1)).toEqual(['7 at 7: +z7@7']);
    expect(session.size).toBe(count);
  });

  it('responds to cancel, locate and progress in order, and again after a reconnect', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    session.watch(1, spec('b'));
    session.locate(7);
    session.cancel(0);
    session.progress();
    expect(await read(session, 5)).toEqual([
      'created 0',
      'created 1',
      'located 7 at 1',
      'canceled 0',
      'progress 1',
    ]);
    session.locate(8);
    session.cancel(1);
    session.progress();
    group.cutAll();
    expect((await read(session, 2)).sort()).toEqual(['canceled 1', 'located 8 at 1']);
  });

  it('coalesces progress requests that arrive while one is pending', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    for (let n = 0; n < 9; n += 1) session.progress();
    for (let n = 0; n < 9; n += 1) await macrotask();
    for (let n = 0; n < 2; n += 1) await group.apply(set('a'));
    expect(await read(session, 3)).toEqual(['progress 1', 'progress 1', '0 at 2: +a@2']);
  });

  it('reports progress only after the events that it missed', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    group.cutAll();
    await group.apply(set('a'));
    session.progress();
    expect(await read(session, 2)).toEqual(['0 at 2: +a@2', 'progress 2']);
  });

  it('reports no progress before a future start revision', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a', 3));
    session.progress();
    await read(session, 1);
    for (let n = 0; n < 4; n += 1) await macrotask();
    for (let n = 0; n < 2; n += 1) await group.apply(set('a'));
    expect(await read(session, 1)).toEqual(['0 at 3: +a@3']);
  });

  it('holds 4 MiB of keys, and has room again when their watches are canceled', async () => {
    const group = new Group();
    const session = sessionOn(group);
    const long = spec('k'.repeat(2 ** 20));
    for (let slot = 0; slot < 4; slot += 1) session.watch(slot, long);
    await read(session, 4);
    expect(session.hasRoomFor(spec('a'))).toBe(false);
    session.cancel(0);
    await read(session, 1);
    expect(session.hasRoomFor(long)).toBe(true);
  });

  it('closes its socket when it is closed', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    const last = session.next();
    session.close();
    expect(await last).toBeNull();
    await macrotask();
    await macrotask();
    expect(group.sizes).toEqual({ sockets: 0, watches: 0 });
  });
});

describe('a session without a reachable member', () => {
  const fakeTime = () => vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });

  async function endsWithin(session: WatchSession, minutes: number): Promise<boolean> {
    let hasEnded = false;
    void session.next().then((message) => {
      hasEnded = message === null;
    });
    for (let second = 0; second < 60 * minutes && !hasEnded; second += 1) {
      await vi.advanceTimersByTimeAsync(1_000);
      await macrotask();
    }
    return hasEnded;
  }

  it('ends at the subrequest limit, so that its client reconnects with a new request', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    const before = hintFor('default');
    fakeTime();
    group.rejectedSubrequests = 0;
    group.cutAll();
    expect(await endsWithin(session, 1)).toBe(true);
    expect(group.rejectedSubrequests).toBe(1);
    // The leader is not suspected, because it did not fail.
    expect(hintFor('default')).toEqual(before);
  });

  it('survives a one-minute outage', async () => {
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    fakeTime();
    for (const slot of [1, 2, 3]) group.down.add(slot);
    group.cutAll();
    expect(await endsWithin(session, 1)).toBe(false);
    session.close();
  });
});

describe('a stalled reader', () => {
  const value = 'x'.repeat(100_000);

  async function flood(group: Group, count: number): Promise<void> {
    for (let n = 0; n < count; n += 1) {
      await group.apply(set('a', value));
      await macrotask();
    }
  }

  it('costs a bounded queue and no socket, and misses nothing when it reads again', async () => {
    const group = new Group();
    const session = sessionOn(group, { queueBytesMax: 500_000 });
    session.watch(0, spec('a'));
    await read(session, 1);
    await flood(group, 30);
    await macrotask();
    expect(group.sizes.sockets).toBe(0);
    const revisions: number[] = [];
    while (revisions.length < 30) {
      const message = await session.next();
      if (message?.type !== 'events') throw new Error(summarize(message));
      revisions.push(...message.events.map(({ kv }) => Number(kv?.modRevision)));
    }
    expect(revisions).toEqual(Array.from({ length: 30 }, (_, n) => n + 2));
  });

  it('is bounded by memory use, even if the values are small', {
    tags: 'long',
  }, async () => {
    const group = new Group();
    const session = sessionOn(group, { queueBytesMax: 500_000 });
    session.watch(0, spec('a'));
    await read(session, 1);
    for (let n = 0; n < 1_000; n += 1) await group.apply(set('a'));
    for (let n = 0; n < 9; n += 1) await macrotask();
    expect(group.sizes.sockets).toBe(0);
  });

  it('receives a whole revision, however much memory its events take', {
    tags: 'long',
  }, async () => {
    const group = new Group();
    const count = 45_000;
    await group.apply(...Array.from({ length: count }, (_, n) => set(`k${n}`)));
    await group.apply(del({ key: bytes('k'), rangeEnd: bytes('l') }));
    const session = sessionOn(group);
    session.watch(0, spec('k', count + 2, 'l'));
    await read(session, 1);
    const message = await session.next();
    expect(summarize(message).split(' ').length - 3).toBe(count);
  });

  it('is notified of a compaction that has overtaken it', { tags: 'long' }, async () => {
    const group = new Group();
    const session = sessionOn(group, { queueBytesMax: 500_000 });
    session.watch(0, spec('a'));
    await read(session, 1);
    await flood(group, 30);
    await group.apply(compact(31));
    const lines: string[] = [];
    while (!lines.at(-1)?.startsWith('compacted')) lines.push(summarize(await session.next()));
    expect(lines.length).toBeGreaterThan(3);
    expect(lines.at(-1)).toBe('compacted 0, 31 is left');
  });

  it('gets `overflow` and the end of the session with endOnOverflow', async () => {
    const group = new Group();
    const session = sessionOn(group, { queueBytesMax: 500_000, endOnOverflow: true });
    session.watch(0, spec('a'));
    await read(session, 1);
    await flood(group, 30);
    const lines: string[] = [];
    while (lines.at(-1) !== 'end') lines.push(summarize(await session.next()));
    expect(lines.slice(-2)).toEqual(['overflow', 'end']);
    expect(lines.length).toBeLessThan(12);
  });
});

describe('an unresponsive socket', () => {
  it('is replaced when it misses a ping', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    const group = new Group();
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    const [wire] = group.wires;
    if (!wire) throw new Error('no socket');
    const passSeconds = async (seconds: number) => {
      for (let second = 0; second < seconds; second += 1) {
        vi.advanceTimersByTime(1_000);
        await macrotask();
      }
    };
    await passSeconds(10);
    expect(group.wires.length).toBe(1);
    // The socket delivers nothing from now on, and does not close.
    wire.readyState = 9;
    await passSeconds(3);
    await group.apply(set('a'));
    expect(await read(session, 1)).toEqual(['0 at 2: +a@2']);
    expect(group.wires.length).toBe(2);
  });
});

describe('sessions with randomly cut sockets', () => {
  it.each(Array.from({ length: 12 }, (_, n) => n + 1))(
    'give each watch the history from its start (seed %i)',
    { tags: 'long' },
    async (seed) => {
      const random = new Random(seed);
      const group = new Group();
      const session = sessionOn(group, { queueBytesMax: 100_000 });
      const seen = new Map<number, number[]>();
      const from = new Map<number, number>();
      const canceled = new Set<number>();
      let revision = 1;
      const reading = (async () => {
        for await (const message of session) {
          if (message.type === 'created' && from.get(message.slot) === 0)
            from.set(message.slot, Number(message.header.revision) + 1);
          if (message.type !== 'events') continue;
          const list = seen.get(message.slot) ?? [];
          list.push(...message.events.map(({ kv }) => Number(kv?.modRevision)));
          seen.set(message.slot, list);
          if (random.next() < 0.2) await macrotask();
        }
      })();
      for (let step = 0; step < 300; step += 1) {
        const dice = random.next();
        if (dice < 0.5) {
          await group.apply(
            ...Array.from({ length: 3 }, () => set('a', 'x'.repeat(random.integer(1, 9_000)))),
          );
          revision += 3;
        } else if (dice < 0.53 && from.size < 8) {
          const start = random.pick([0, random.integer(1, revision)]);
          from.set(from.size, start);
          session.watch(from.size - 1, spec('a', start));
        } else if (dice < 0.54 && from.size > 4) {
          // Often in the middle of its history.
          const slot = random.integer(0, from.size - 1);
          canceled.add(slot);
          session.cancel(slot);
        } else if (dice < 0.6) group.cutAll();
        else await macrotask();
      }
      const isComplete = () =>
        [...from].every(
          ([slot, start]) =>
            canceled.has(slot) ||
            (start > 0 && (start > revision || seen.get(slot)?.at(-1) === revision)),
        );
      for (let n = 0; n < 2_000 && !isComplete(); n += 1) {
        await new Promise((resolve) => setTimeout(resolve, n < 50 ? 0 : 2));
      }
      session.close();
      await reading;
      expect(from.size).toBeGreaterThan(2);
      for (const [slot, start] of from) {
        const first = Math.max(2, start);
        const expected = Array.from({ length: revision - first + 1 }, (_, n) => first + n);
        const received = seen.get(slot) ?? [];
        expect(received).toEqual(
          canceled.has(slot) ? expected.slice(0, received.length) : expected,
        );
      }
    },
  );
});

describe('a session that moves to a lagging member', () => {
  async function moveToLaggingMember() {
    const [behind, group] = [new Group(), new Group()];
    const session = sessionOn(group);
    session.watch(0, spec('a'));
    await read(session, 1);
    for (let n = 0; n < 3; n += 1) await group.apply(set('a'));
    await behind.apply(set('a'));
    expect(await read(session, 3)).toEqual(['0 at 2: +a@2', '0 at 3: +a@3', '0 at 4: +a@4']);
    const [wire] = group.wires;
    group.host = behind.host;
    wire?.cut();
    return { session, behind };
  }

  it('never reports progress below a revision that it has delivered', async () => {
    const { session, behind } = await moveToLaggingMember();
    session.progress();
    expect(await read(session, 1)).toEqual(['progress 4']);
    for (let n = 0; n < 3; n += 1) await behind.apply(set('a'));
    expect(await read(session, 1)).toEqual(['0 at 5: +a@5']);
  });
});
