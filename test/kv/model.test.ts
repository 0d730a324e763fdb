/**
 * The state machine returns the same results as a naive model, for any sequence of requests, at any
 * revision, and at any stage of physical compaction.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { numberFromEnvironment, scaled } from '../support/settings.ts';
import { Model } from './model.ts';
import { anyStep, expectEqualHistory, runStep } from './steps.ts';
import { Machine } from './support.ts';

test('every result matches a naive model', { tags: 'scaled' }, async () => {
  await fc.assert(
    fc.property(
      fc.array(anyStep, { minLength: 1, maxLength: 40 }),
      fc.constantFrom(1, 2, 3, 1000),
      (steps, rowsMax) => {
        const machine = new Machine({ pages: { rowsMax, bytesMax: 64 } });
        const model = new Model();
        for (const step of steps) {
          const [real, expected] = runStep(step, machine, model);
          expect(real).toBe(expected);
        }
        expectEqualHistory(machine, model);
        machine.compactAll(3);
        expectEqualHistory(machine, model);
      },
    ),
    { numRuns: numberFromEnvironment('KV_MODEL_RUNS', scaled(300)) },
  );
});
