/** The OpenFeature provider before its first load, in virtual time. test/methods/runtimes has the real SDK. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { quorateProvider } from '../../client/entries/openfeature.ts';
import { fakeService, fakeTime, hang, json, lost, pass, type Responder, settled } from './fake.ts';

const item = { key: 'flags/a', value: 'true', mod_revision: 2, create_revision: 2, version: 1 };
const page = json({ items: [item], count: 1, revision: 2, more: false, next_cursor: null });

beforeEach(() => {
  fakeTime();
  vi.spyOn(console, 'warn').mockImplementation(() => {});
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

function evaluatorFor(respond: Responder) {
  const provider = quorateProvider(fakeService([respond]).db);
  return async () => {
    const startMs = performance.now();
    const result = provider.resolveBooleanEvaluation('a').then(
      ({ value }) => value,
      ({ code }) => code,
    );
    return [await settled(result), performance.now() - startMs];
  };
}

test.each([lost, hang])('only the first evaluation waits in an outage (%#)', async (fault) => {
  let respond = fault;
  const evaluate = evaluatorFor((sent) => respond(sent));
  const [[first, firstMs], [second, secondMs]] = [await evaluate(), await evaluate()];
  expect([first, second]).toEqual(['GENERAL', 'GENERAL']);
  expect(firstMs).toBeLessThan(3_100);
  expect(secondMs).toBeLessThan(100);
  respond = page;
  await pass(5_000);
  await evaluate();
  await pass(100);
  expect((await evaluate())[0]).toBe(true);
});

test('a load that takes longer than an evaluation waits finishes in the background', async () => {
  const evaluate = evaluatorFor(async (sent) => {
    await new Promise((resolve) => setTimeout(resolve, 4_000));
    return page(sent);
  });
  const results: unknown[] = [];
  for (let n = 0; n < 10; n++) {
    results.push((await evaluate())[0]);
    await pass(1_000);
  }
  expect([results[0], results.at(-1)]).toEqual(['GENERAL', true]);
});

test.each([{ maxage: '1s' }, { waitUntil: 'load' }, { timeout: null }])(
  'the option %o is refused at once, and not at each evaluation',
  (options) => {
    const create = () => quorateProvider(fakeService([page]).db, options as never);
    expect(create).toThrow(`"${Object.keys(options)}"`);
  },
);
