/** Gives each test its own memory budget, so that what earlier tests left behind cannot shrink its caches. */
import { beforeEach } from 'vitest';
import { resetMemoryBudget } from '../../src/common/memory/budget.ts';

// For objects that a file creates outside its tests.
resetMemoryBudget();

beforeEach(() => {
  resetMemoryBudget();
});
