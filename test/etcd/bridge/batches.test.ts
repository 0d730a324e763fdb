/**
 * Tests which unary calls share a request to the service, and that no call waits long for a batch.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import type { CallContext } from '../../../etcd/node/bridge/common/call-context.ts';
import { CallFailed, outcomeUnknown } from '../../../etcd/node/bridge/common/status.ts';
import { UpstreamBatches } from '../../../etcd/node/bridge/upstream/batches.ts';
import type { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import {
  type BatchAnswer,
  BatchAnswerSchema,
  BatchAnswersSchema,
  BatchRequestSchema,
} from '../../../src/common/gen/batch_pb.js';
import { PutRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { GrpcCode } from '../../../src/common/protocol/errors.ts';
import { testCallContext } from '../../support/call-context.ts';

const request = toBinary(PutRequestSchema, create(PutRequestSchema, { key: new Uint8Array([97]) }));

beforeEach(() => {
  vi.useFakeTimers();
});
afterEach(() => {
  vi.useRealTimers();
});

interface Request {
  readonly calls: readonly string[];
  readonly timeouts: readonly number[];
  readonly context: CallContext;
  /** Ends the response stream, normally unless an error is given. */
  readonly end: (error?: Error) => void;
  readonly respond: (...answers: [call: number, BatchAnswer['outcome']][]) => void;
}

const ok: BatchAnswer['outcome'] = { case: 'response', value: new Uint8Array([1]) };
const failure: BatchAnswer['outcome'] = {
  case: 'error',
  value: '{"error":"etcdserver: no","code":5,"message":"etcdserver: no"}',
};

/** A fake service that responds on demand, and records single calls and batch requests. */
function fakeService() {
  const alone: string[] = [];
  const requests: Request[] = [];
  const upstream = {
    openBatches: () => null,
    call: async (rpc: string) => {
      alone.push(rpc);
      return new Uint8Array([2]);
    },
    async *stream(_: string, body: Uint8Array, context: CallContext) {
      const { calls } = fromBinary(BatchRequestSchema, body);
      const pieces: (Uint8Array | Error | null)[] = [];
      let wake = () => {};
      const add = (piece: Uint8Array | Error | null) => {
        pieces.push(piece);
        wake();
      };
      requests.push({
        calls: calls.map(({ rpc }) => rpc),
        timeouts: calls.map(({ timeoutMs }) => timeoutMs),
        context,
        end: (error) => add(error ?? null),
        respond: (...answers) => {
          const all = answers.map(([call, outcome]) =>
            create(BatchAnswerSchema, { call, outcome }),
          );
          add(toBinary(BatchAnswersSchema, create(BatchAnswersSchema, { answers: all })));
        },
      });
      for (;;) {
        while (pieces.length === 0)
          await new Promise<void>((resolve) => {
            wake = resolve;
          });
        const piece = pieces.shift();
        if (piece instanceof Error) throw piece;
        if (!piece) return;
        yield piece;
      }
    },
  };
  const batches = new UpstreamBatches(upstream as unknown as Upstream);
  const send = (more: Partial<CallContext> = {}, rpc = 'kv/put', body = request) => {
    const outcome = { result: undefined as string | undefined };
    batches.call(rpc, body, testCallContext(more)).then(
      (response) => {
        outcome.result = `${response[0]}`;
      },
      (error: CallFailed) => {
        outcome.result = `${error.code} ${error.message}`;
      },
    );
    return outcome;
  };
  return { send, alone, requests };
}

const soon = () => vi.advanceTimersByTimeAsync(1);

describe('calls', () => {
  test('that arrive alone are sent at once, without a batch', async () => {
    const { send, alone, requests } = fakeService();
    const single = send();
    await soon();
    expect([single.result, alone, requests.length]).toEqual(['2', ['kv/put'], 0]);
  });

  test('that arrive together are batched, and each gets its own response', async () => {
    const { send, alone, requests } = fakeService();
    const results = [send(), send(), send({}, 'kv/range')];
    await soon();
    expect([alone, requests[0]?.calls]).toEqual([[], ['kv/put', 'kv/put', 'kv/range']]);
    requests[0]?.respond([2, ok]);
    await soon();
    expect(results.map(({ result }) => result)).toEqual([undefined, undefined, '1']);
    requests[0]?.respond([1, failure], [0, ok]);
    await soon();
    expect(results.map(({ result }) => result)).toEqual(['1', '5 etcdserver: no', '1']);
  });

  test('that are large, or may have large responses, are not batched', async () => {
    const { send, alone, requests } = fakeService();
    for (const _ of [1, 2]) {
      send({}, 'maintenance/status', new Uint8Array());
      send({}, 'kv/put', new Uint8Array(65_537));
    }
    await soon();
    expect([alone.length, requests.length]).toEqual([4, 0]);
  });

  test('of different users, or that require a leader, go in separate batches', async () => {
    const { send, requests } = fakeService();
    const kinds = [{}, { userToken: 'a.1' }, { certifiedUser: 'eve' }, { requiresLeader: true }];
    for (const kind of [...kinds, ...kinds]) send(kind);
    await soon();
    const batchUsers = requests.map(
      ({ calls, context: { userToken, certifiedUser, requiresLeader } }) => [
        calls.length,
        { userToken, certifiedUser, requiresLeader },
      ],
    );
    const anonymous = { userToken: '', certifiedUser: '', requiresLeader: false };
    expect(batchUsers).toEqual(kinds.map((kind) => [2, { ...anonymous, ...kind }]));
  });

  test('carry the remaining time until their deadlines', async () => {
    const { send, requests } = fakeService();
    send({ deadline: performance.now() + 700 });
    send();
    const late = send({ deadline: performance.now() });
    await soon();
    expect(requests[0]?.timeouts).toEqual([700, 0]);
    expect(late.result).toBe('4 context deadline exceeded');
  });
});

describe('while four requests are in flight', () => {
  const busy = async () => {
    const all = fakeService();
    for (let n = 0; n < 4; n++) {
      all.send();
      all.send();
      await soon();
    }
    return all;
  };

  test('further calls wait, and are batched when one request ends', async () => {
    const { send, requests } = await busy();
    for (let n = 0; n < 5; n++) send();
    await soon();
    expect(requests.length).toBe(4);
    requests[2]?.respond([0, ok], [1, ok]);
    requests[2]?.end();
    await soon();
    expect(requests[4]?.calls.length).toBe(5);
  });

  test('no call waits longer than 20 ms for a request that does not end', async () => {
    const { send, requests } = await busy();
    for (let n = 0; n < 5; n++) send();
    await vi.advanceTimersByTimeAsync(20);
    expect(requests[4]?.calls.length).toBe(5);
  });

  test('a call that is cancelled while it waits is not sent', async () => {
    const { send, requests } = await busy();
    const cancellation = new AbortController();
    const results = send({ signal: cancellation.signal });
    const late = send({ signal: cancellation.signal, deadline: performance.now() + 5 });
    send();
    send();
    await vi.advanceTimersByTimeAsync(6);
    cancellation.abort();
    await vi.advanceTimersByTimeAsync(20);
    expect([results.result, late.result]).toEqual([
      '1 context canceled',
      '4 context deadline exceeded',
    ]);
    expect(requests[4]?.calls.length).toBe(2);
  });
});

describe('a batch response', () => {
  test('that is truncated leaves the outcome of the remaining calls unknown', async () => {
    for (const error of [undefined, outcomeUnknown(), new Error('no idea')]) {
      const { send, requests } = fakeService();
      const results = [send(), send()];
      await soon();
      requests[0]?.respond([1, ok]);
      requests[0]?.end(error);
      await soon();
      const unknown = '14 etcdserver: request timed out, possibly due to connection lost';
      expect(results.map(({ result }) => result)).toEqual([unknown, '1']);
    }
  });

  test('of NotFound after one result fails the remaining calls without resending them', async () => {
    const { send, alone, requests } = fakeService();
    const results = [send(), send()];
    await soon();
    requests[0]?.respond([0, ok]);
    requests[0]?.end(new CallFailed(GrpcCode.NotFound, 'Not Found'));
    await soon();
    expect([results.map(({ result }) => result), alone]).toEqual([['1', '5 Not Found'], []]);
  });

  test('that refuses the whole batch fails each call with that error', async () => {
    const { send, requests } = fakeService();
    const results = [send(), send()];
    await soon();
    requests[0]?.end(new CallFailed(GrpcCode.Unauthenticated, 'etcdserver: invalid auth token'));
    await soon();
    const refusal = '16 etcdserver: invalid auth token';
    expect(results.map(({ result }) => result)).toEqual([refusal, refusal]);
  });
});
