/**
 * How the router handles members' replies during a snapshot or restore: retries, failures and the
 * /v1 responses.
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { callBytes, framesOf, SnapshotWriter } from '../../../src/backup/format.ts';
import {
  BackupOpenedSchema,
  BackupPartSchema,
  RestoreReply_Outcome as Outcome,
  RestoreReplySchema,
  type RestoreRequest,
  RestoreRequestSchema,
} from '../../../src/common/gen/backup_pb.js';
import { maxQuotaBytes } from '../../../src/common/protocol/limits.ts';
import { createRouter } from '../../support/router.ts';
import {
  type FakeMembers,
  failure,
  fakeMembers,
  isolateWithLeader,
  lost,
  respondWith,
  type SentRequest,
  success,
} from '../support/members.ts';

const app = createRouter();
const chunks: readonly Uint8Array[] = ['header', 'versions', 'records'].map((text) =>
  new TextEncoder().encode(text),
);

/** Members produce chunks of 128 KiB. */
const manyChunks = Array.from({ length: 80 }, (_, n) => new Uint8Array(128 * 1024).fill(n + 1));
/** Comparing every byte of large frames would take seconds. */
const summarize = (frames: Uint8Array[]) => frames.map((frame) => [frame.length, frame[0]]);
const callsForMany = Math.ceil((80 * 128 * 1024) / callBytes);

/**
 * The platform limits the calls per invocation and the size of an object. A version takes at most
 * twice as much space in a file as in the database, which holds both its row and its index entry.
 */
it.each([
  ['paid', 10_000, maxQuotaBytes],
  ['free', 1_000, 1e9],
])(
  'the largest tenant of the %s plan fits into half of the calls of one invocation',
  (_, calls, bytes) => {
    expect(Math.ceil((2 * bytes) / callBytes)).toBeLessThan(calls / 2);
  },
);

beforeEach(() => {
  isolateWithLeader(1);
  vi.useFakeTimers();
});
afterEach(() => vi.useRealTimers());

/** Advances the fake timers through the delays between attempts. */
async function settled<T>(work: T | Promise<T>): Promise<T> {
  const done = Promise.resolve(work);
  let isSettled = false;
  done.then(
    () => {
      isSettled = true;
    },
    () => {
      isSettled = true;
    },
  );
  for (let n = 0; n < 500 && !isSettled; n += 1) await vi.advanceTimersByTimeAsync(500);
  return done;
}

describe('taking a snapshot', () => {
  /** A member that serves these chunks. `fault` may throw to simulate a lost reply. */
  function snapshotSource(fault: (sent: SentRequest) => void, parts = chunks): FakeMembers {
    return fakeMembers((sent) => {
      const { op } = sent.request;
      if (op.case === 'backupOpen') {
        const opened = create(BackupOpenedSchema, { id: 'one', place: 2, revision: 7n });
        return respondWith(toBinary(BackupOpenedSchema, opened));
      }
      fault(sent);
      if (op.case !== 'backupRead') return respondWith(new Uint8Array());
      const from = Number(op.value.cursor || '0');
      let to = from;
      for (let bytes = 0; to < parts.length && (to === from || bytes < op.value.bytes); to += 1)
        bytes += parts[to]?.length ?? 0;
      const part = create(BackupPartSchema, { open: true, chunks: parts.slice(from, to) });
      if (to < parts.length) part.next = String(to);
      return respondWith(toBinary(BackupPartSchema, part), sent.slot);
    });
  }

  const requestSnapshot = (fake: FakeMembers) => app.request('/v1/snapshot', {}, fake.env);

  async function bytesOf(response: Response): Promise<Uint8Array> {
    return new Uint8Array(await settled(response.arrayBuffer()));
  }

  async function framesIn(file: Uint8Array): Promise<Uint8Array[]> {
    const frames: Uint8Array[] = [];
    const pieces = (async function* () {
      yield file;
    })();
    for await (const frame of framesOf(pieces)) frames.push(frame);
    return frames;
  }

  const ops = ({ sent }: FakeMembers) =>
    sent.map(({ slot, request }) => `${slot} ${request.op.case}`);

  it('reads from the member that opened it, and closes it there', async () => {
    const fake = snapshotSource(() => {});
    const response = await requestSnapshot(fake);
    expect(response.headers.get('kv-revision')).toBe('7');
    expect(await framesIn(await bytesOf(response))).toEqual(chunks);
    expect(ops(fake)).toEqual(['1 backupOpen', '2 backupRead', '2 backupClose']);
  });

  it('writes no frame for an empty chunk', async () => {
    const [first, second] = chunks as [Uint8Array, Uint8Array];
    const fake = snapshotSource(() => {}, [first, new Uint8Array(), second, new Uint8Array()]);
    expect(await framesIn(await bytesOf(await requestSnapshot(fake)))).toEqual([first, second]);
  });

  it('requests a part again if its reply is lost', { tags: 'long' }, async () => {
    let reads = 0;
    const large = Array.from({ length: 3 }, (_, n) => new Uint8Array(callBytes).fill(n + 1));
    const fake = snapshotSource(({ request }) => {
      if (request.op.case !== 'backupRead') return;
      reads += 1;
      if (reads % 2 === 1) lost();
    }, large);
    expect(summarize(await framesIn(await bytesOf(await requestSnapshot(fake))))).toEqual(
      summarize(large),
    );
    expect(reads).toBe(6);
  });

  it('uses no more calls than the size requires', { tags: 'long' }, async () => {
    const fake = snapshotSource(() => {}, manyChunks);
    expect(summarize(await framesIn(await bytesOf(await requestSnapshot(fake))))).toEqual(
      summarize(manyChunks),
    );
    expect(ops(fake).filter((op) => op === '2 backupRead')).toHaveLength(callsForMany);
  });

  it.each([
    ['the member stops replying', 'unresponsive'],
    ['the member has left the group', 'moved'],
    ['the member has closed it', 'closed'],
  ] as const)('aborts and closes the snapshot when %s', async (_, how) => {
    let reads = 0;
    const fake = fakeMembers((sent) => {
      const { op } = sent.request;
      if (op.case === 'backupOpen')
        return respondWith(
          toBinary(BackupOpenedSchema, create(BackupOpenedSchema, { id: 'one', place: 2 })),
        );
      if (op.case !== 'backupRead') return respondWith(new Uint8Array());
      reads += 1;
      if (reads > 1 && how === 'moved') return failure('NotCapable');
      if (reads > 1 && how === 'unresponsive') return lost();
      const open = reads === 1;
      const read = open ? chunks.slice(0, 1) : [];
      const part = create(BackupPartSchema, { open, next: '1', chunks: read });
      return respondWith(toBinary(BackupPartSchema, part));
    });
    const response = await requestSnapshot(fake);
    await expect(settled(response.arrayBuffer())).rejects.toThrow();
    expect(reads).toBeLessThanOrEqual(5);
    expect(ops(fake).at(-1)).toBe('2 backupClose');
  });

  it('returns 503 if too many snapshots are open', async () => {
    const response = await requestSnapshot(fakeMembers(() => failure('TooManyRequests')));
    expect(response.status).toBe(503);
    expect(await response.json()).toMatchObject({ code: 'overloaded', retryable: true });
  });
});

describe('restoring a snapshot', () => {
  type Step = RestoreRequest['step'];

  /**
   * `outcomeFor` returns slot 1's reply to each step. test/control/resize.test.ts covers adding the
   * other members.
   */
  function restoreTarget(outcomeFor: (step: Step) => Outcome) {
    const steps: string[] = [];
    const ids = new Set<string>();
    const fake = fakeMembers(success, { MEMBERS: '1' });
    fake.onOtherRequest = (name, url, body) => {
      expect([name, url]).toEqual(['default/1', 'http://member/restore']);
      const { id, step } = fromBinary(RestoreRequestSchema, body);
      ids.add(id);
      steps.push(step.case === 'chunk' ? `chunk ${step.value.number}` : (step.case ?? ''));
      const reply = create(RestoreReplySchema, { outcome: outcomeFor(step), revision: 9n });
      return new Response(toBinary(RestoreReplySchema, reply) as Uint8Array<ArrayBuffer>);
    };
    return { fake, steps, ids };
  }

  function file(frames = chunks): Uint8Array<ArrayBuffer> {
    const writer = new SnapshotWriter();
    const parts = [writer.begin(), ...frames.map((chunk) => writer.frame(chunk)), writer.end()];
    return new Uint8Array(Buffer.concat([...parts, writer.checksum()]));
  }

  async function restore(fake: FakeMembers, body: Uint8Array<ArrayBuffer> = file()) {
    const init = { method: 'POST', body };
    const response = await settled(app.request('/v1/restore', init, fake.env));
    return { status: response.status, ...((await response.json()) as object) };
  }

  const done = () => Outcome.DONE;

  it('sends all steps to slot 1 with the same ID', async () => {
    const { fake, steps, ids } = restoreTarget(done);
    expect(await restore(fake)).toEqual({
      status: 201,
      group: [...ids][0],
      revision: 9,
      voters: [1],
    });
    expect(steps).toEqual(['begin', 'chunk 0', 'commit']);
  });

  it('uses no more calls than the size requires', async () => {
    const { fake, steps } = restoreTarget(done);
    expect(await restore(fake, file(manyChunks))).toMatchObject({ status: 201 });
    const sent = steps.filter((step) => step.startsWith('chunk'));
    expect(sent).toEqual(['chunk 0', 'chunk 32', 'chunk 64']);
    expect(sent).toHaveLength(callsForMany);
  });

  it('abandons a truncated or corrupt file without committing it', async () => {
    const whole = file();
    const changed = file();
    changed[30] = (changed[30] ?? 0) ^ 1;
    for (const body of [whole.slice(0, -1), whole.slice(0, 40), changed]) {
      const { fake, steps } = restoreTarget(done);
      expect(await restore(fake, body)).toMatchObject({ status: 400, code: 'bad-snapshot' });
      expect(steps).not.toContain('commit');
      expect(steps.at(-1)).toBe('abandon');
      expect(fake.sent).toEqual([]);
    }
  });

  it('drains the upload after an early rejection, so that the client receives the error', async () => {
    const { fake, steps } = restoreTarget(() => Outcome.BORN);
    let left = 50;
    const body = new ReadableStream({
      pull(controller) {
        left -= 1;
        if (left === 0) controller.close();
        else controller.enqueue(new Uint8Array(100_000));
      },
    });
    const init = { method: 'POST', body, duplex: 'half' } as RequestInit;
    const response = await settled(app.request('/v1/restore', init, fake.env));
    expect(response.status).toBe(409);
    expect(left).toBeGreaterThan(45);
    expect(await settled(response.json())).toMatchObject({ code: 'tenant-exists' });
    expect(left).toBe(0);
    expect(steps).toEqual(['begin']);
  });

  it('does not wait for a stalled upload after rejecting it', async () => {
    const { fake } = restoreTarget(() => Outcome.BORN);
    const init = { method: 'POST', body: new ReadableStream(), duplex: 'half' } as RequestInit;
    const response = await settled(app.request('/v1/restore', init, fake.env));
    expect(response.status).toBe(409);
    expect(vi.getTimerCount()).toBe(0);
  });

  it('times out and abandons the restore when the upload stalls', async () => {
    const { fake, steps } = restoreTarget(done);
    const init = { method: 'POST', body: new ReadableStream(), duplex: 'half' } as RequestInit;
    const response = await settled(app.request('/v1/restore', init, fake.env));
    expect(response.status).toBe(504);
    expect(await response.json()).toMatchObject({
      code: 'request-timeout',
      outcome: 'not-applied',
    });
    expect(steps).toEqual(['begin', 'abandon']);
  });

  it('retries a step whose reply is lost', async () => {
    let count = 0;
    const { fake, steps } = restoreTarget(() => {
      count += 1;
      return count % 2 === 1 ? lost() : Outcome.DONE;
    });
    expect(await restore(fake)).toMatchObject({ status: 201 });
    expect(new Set(steps).size).toBe(3);
    expect(steps.length).toBe(6);
  });

  it.each([
    ['begin', Outcome.BORN, 409, 'tenant-exists'],
    ['begin', Outcome.UNREACHABLE, 503, 'not-ready'],
    ['chunk', Outcome.FORGOTTEN, 412, 'precondition-failed'],
    ['chunk', Outcome.BORN, 409, 'tenant-exists'],
    ['chunk', Outcome.UNREADABLE, 400, 'bad-snapshot'],
    ['commit', Outcome.BORN, 409, 'tenant-exists'],
    ['commit', Outcome.UNREACHABLE, 503, 'not-ready'],
    ['begin', Outcome.UNKNOWN, 500, 'internal-error'],
  ] as const)(
    'fails when slot 1 replies to %s with outcome %i',
    async (at, outcome, status, code) => {
      const { fake, steps } = restoreTarget((step) => (step.case === at ? outcome : Outcome.DONE));
      expect(await restore(fake)).toMatchObject({ status, code, outcome: 'not-applied' });
      expect(steps.filter((step) => step === 'commit').length).toBe(at === 'commit' ? 1 : 0);
      expect(fake.sent).toEqual([]);
    },
  );

  it('reports an unknown outcome only if the commit gets no reply', async () => {
    const unresponsiveAt = (at: string) =>
      restoreTarget((step) => (step.case === at ? lost() : Outcome.DONE));
    expect(await restore(unresponsiveAt('chunk').fake)).toMatchObject({
      status: 503,
      code: 'not-ready',
      outcome: 'not-applied',
    });
    expect(await restore(unresponsiveAt('commit').fake)).toMatchObject({
      status: 504,
      code: 'commit-timeout',
      outcome: 'unknown',
    });
  });
});
