/** How the six concurrent calls that the platform allows an object are divided among its peers. */
import { describe, expect, it } from 'vitest';
import { newCounters } from '../../src/node-do/counters.ts';
import { Peers } from '../../src/node-do/peers/peers.ts';
import type { Platform } from '../../src/node-do/platform.ts';
import type { MemberId, Message } from '../../src/raft/types.ts';

interface Call {
  readonly slot: number;
  readonly path: string;
  readonly reply: () => Promise<void>;
  readonly fail: () => Promise<void>;
}

const id = (slot: number) => `${slot}.0` as MemberId;
const body = new Uint8Array();

class PeersFixture {
  readonly calls: Call[] = [];
  readonly others: readonly number[];
  readonly peers: Peers;
  /** Each function ends one of the pending pauses. */
  readonly pauses: (() => void)[] = [];
  replies = 0;
  now = 0;

  constructor(size: 3 | 5) {
    this.others = [2, 3, 4, 5].slice(0, size - 1);
    const platform = {
      now: () => this.now,
      depth: () => 0,
      sharedLink: () => null,
      call: this.call,
      yieldTurn: () => new Promise<void>((resolve) => this.pauses.push(resolve)),
    } as unknown as Platform;
    this.peers = new Peers(platform, newCounters(), {
      encode: () => body,
      onResponse: () => {
        this.replies += 1;
      },
      onUnreachable: () => {},
      group: () => ({
        others: size - 1,
        otherVoters: size - 1,
        repliesNeeded: (size - 1) / 2,
        isVoter: () => true,
      }),
    });
  }

  private readonly call = (slot: number, path: string) =>
    new Promise<Uint8Array>((resolve, reject) => {
      const ends = (end: () => void) => async () => {
        this.calls.splice(this.calls.indexOf(call), 1);
        end();
        await new Promise((done) => setImmediate(done));
      };
      const reply = ends(() => resolve(body));
      const fail = ends(() => reject(new Error('timeout')));
      const call = { slot, path, reply, fail };
      this.calls.push(call);
    });

  /** Sends one message to each peer. They reply after `times`, in that order. */
  async measure(times: readonly number[]): Promise<void> {
    this.sendAll();
    for (const [at, slot] of this.others.entries()) {
      this.now += (times[at] ?? 0) - (times[at - 1] ?? 0);
      await this.calls.find((call) => call.slot === slot)?.reply();
    }
  }

  sendAll(): void {
    for (const slot of this.others)
      this.peers.send([{ to: id(slot), type: 'suspicion' } as Message]);
  }

  /** Returns the number of calls in flight to each peer, when all of them have a backlog. */
  callsInFlight(): number[] {
    for (let message = 0; message < 8; message += 1) this.sendAll();
    return this.others.map((slot) => this.calls.filter((call) => call.slot === slot).length);
  }
}

describe('the six concurrent calls', () => {
  it('go to the nearest quorum, except for one to each other peer', async () => {
    const three = new PeersFixture(3);
    await three.measure([70, 80]);
    expect(three.callsInFlight()).toEqual([5, 1]);
    const five = new PeersFixture(5);
    await five.measure([70, 80, 90, 100]);
    expect(five.callsInFlight()).toEqual([2, 2, 1, 1]);
  });

  it('are limited to two for a nearby peer', async () => {
    const fixture = new PeersFixture(3);
    await fixture.measure([2, 80]);
    expect(fixture.callsInFlight()).toEqual([2, 1]);
  });

  it('are limited to one for an unresponsive peer, and the next peer takes its share', async () => {
    const fixture = new PeersFixture(3);
    await fixture.measure([70, 80]);
    fixture.sendAll();
    await fixture.calls.find(({ slot }) => slot === 2)?.fail();
    expect(fixture.callsInFlight()).toEqual([1, 5]);
  });

  it('include an extra one for a distant peer that waits for a read index', async () => {
    const fixture = new PeersFixture(5);
    await fixture.measure([70, 80, 90, 100]);
    fixture.sendAll();
    const toLast = () => fixture.calls.filter(({ slot }) => slot === 5).length;
    fixture.peers.send([{ to: id(5), type: 'suspicion' } as Message]);
    expect(toLast()).toBe(1);
    fixture.peers.send([{ to: id(5), type: 'readReply' } as Message]);
    expect(toLast()).toBe(2);
  });

  it('leave one for each peer while two relays are in flight, and allow no third relay', async () => {
    const fixture = new PeersFixture(5);
    await fixture.measure([70, 80, 90, 100]);
    for (let relay = 0; relay < 2; relay += 1) {
      expect(fixture.peers.mayRelay).toBe(true);
      void fixture.peers.relay(2, body, 1_000);
    }
    expect(fixture.peers.mayRelay).toBe(false);
    const raft = () => fixture.calls.filter(({ path }) => path === 'peer').length;
    fixture.callsInFlight();
    expect(raft()).toBe(4);
    expect(new Set(fixture.calls.map(({ slot }) => slot))).toEqual(new Set([2, 3, 4, 5]));
  });
});

describe('the reply to an append', () => {
  async function replyTo(entries: number, commit: number): Promise<PeersFixture> {
    const fixture = new PeersFixture(3);
    const append = {
      type: 'append',
      prevIndex: 10,
      entries: Array(entries).fill({ payload: { type: 'noop' } }),
      commit,
    };
    fixture.peers.send([{ to: id(2), ...append } as unknown as Message]);
    await fixture.calls[0]?.reply();
    return fixture;
  }

  it('waits for other events while the follower catches up', async () => {
    const fixture = await replyTo(256, 5_000);
    expect(fixture.replies).toBe(0);
    fixture.pauses[0]?.();
    await new Promise((done) => setImmediate(done));
    expect(fixture.replies).toBe(1);
  });

  it('is handled at once if a client may be waiting for it', async () => {
    expect((await replyTo(1, 10)).replies).toBe(1);
    expect((await replyTo(5, 15)).replies).toBe(1);
    expect((await replyTo(0, 5_000)).replies).toBe(1);
  });
});
