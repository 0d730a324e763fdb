/** The simulator's counter check accepts linearizable histories and rejects all others. */
import { create, toBinary } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import { assertLinearizable } from '../../cli/linearizability/check.ts';
import { History } from '../../cli/linearizability/history.ts';
import { IncrementedSchema } from '../../src/common/gen/increment_pb.js';
import type { Client } from './simulator/clients.ts';
import { Counters } from './simulator/counters.ts';
import type { Simulation } from './simulator/simulation.ts';

/** The increments run one after another, and add 1, 2, 4 and 8. */
async function check(outcomes: readonly (number | string)[]): Promise<void> {
  const history = new History(() => 0);
  const simulation = { history, count() {}, trace() {}, serverOf: () => 'a' };
  const counters = new Counters(simulation as unknown as Simulation, 1);
  for (const [at, outcome] of outcomes.entries()) {
    const response = (value: bigint) =>
      create(IncrementedSchema, { header: { revision: BigInt(at + 2) }, counters: [{ value }] });
    const write = async () =>
      typeof outcome === 'string'
        ? outcome
        : toBinary(IncrementedSchema, response(BigInt(outcome)));
    await counters.increment({ number: at, write } as unknown as Client);
  }
  assertLinearizable(counters.resolve(history));
}

it.each([
  [1, 3, 7, 15],
  [1, 'unknown', 'unknown', 15],
  [1, 'unknown', 5, 15],
  [1, 'unknown', 'failed', 9],
])('accepts %s, %s, %s, %s', (...outcomes) => expect(check(outcomes)).resolves.toBeUndefined());

it.each([
  ['a lost increment', [1, 3, 5]],
  ['an increment that counted twice', [1, 'unknown', 9]],
  ['a failed increment that counted', [1, 'failed', 7]],
  ['an increment that counted before it began', [3, 'unknown']],
])('rejects %s', (_, outcomes) => expect(check(outcomes)).rejects.toThrow(/lineariz/i));
