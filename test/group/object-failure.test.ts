/** A cluster replaces a member whose object cannot start, so no other failure may count as that. */
import { expect, it } from 'vitest';
import { statusError } from '../../src/common/protocol/encoding/short-messages.ts';
import { NotSent } from '../../src/common/protocol/not-sent.ts';
import { isObjectFailure } from '../../src/group/platform-errors.ts';

it.each([
  [500, true],
  [502, false],
  [503, false],
])("takes the status %i of a member's node for a failed object: %s", async (status, expected) => {
  expect(isObjectFailure(await statusError(new Response(null, { status })))).toBe(expected);
});

it("recognizes workerd's internal error, unless it has only made a ping fail", () => {
  const cause = new Error('internal error; reference = 1');
  expect(isObjectFailure(cause)).toBe(true);
  expect(isObjectFailure(new NotSent(`node b is unreachable (${cause})`))).toBe(false);
});
