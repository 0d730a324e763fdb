import { expect, it } from 'vitest';
import { stateCodes } from '../../console/core/state-codes.ts';
import { problems } from '../../src/router/routing/problems.ts';

it('the console waits only for error codes that the server sends', () => {
  expect(stateCodes.filter((code) => !(code in problems))).toEqual([]);
});
