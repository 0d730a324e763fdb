import { expect, test } from 'vitest';
import { isProductionByLabels } from '../../src/control/tenants/production.ts';

test.each([
  [{ stage: 'Production' }, true],
  [{ stage: ' production ' }, true],
  [{ Production: ' No' }, false],
  [{}, false],
  [{ stage: 'production' }, true],
  [{ production: '' }, true],
  [{ production: 'no' }, false],
  [{ stage: 'production', confirm: 'no' }, false],
  [{ stage: 'test', confirm: 'yes' }, true],
])('detects whether the labels %j mark a production tenant', (labels, expected) => {
  expect(isProductionByLabels(labels as Record<string, string>)).toBe(expected);
});
