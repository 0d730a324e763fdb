/**
 * The seed of this run. Property tests and simulations derive their random choices from it, so a seed
 * gives the same result every time. Vitest's configuration sets it with `setSeed`.
 */
export const testSeed = Number(process.env.TEST_SEED ?? 1);

/** The seeds of a test that runs `count` random cases. */
export const seedsFor = (count: number): number[] =>
  Array.from({ length: count }, (_, index) => testSeed + index);
