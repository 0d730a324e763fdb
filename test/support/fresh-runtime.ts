/** Runs before each file of the workerd project. The files share a runtime, with its objects, caches and clock. */
import { reset } from 'cloudflare:test';
import { afterAll } from 'vitest';
import { restartSteadyClock } from '../../src/api/clock.ts';
import { enterIsolate, Isolate } from '../../src/api/isolate.ts';
import { resetMemoryBudget } from '../../src/api/memory/budget.ts';

afterAll(async () => {
  await reset();
  restartSteadyClock();
  resetMemoryBudget();
  enterIsolate(new Isolate());
});
