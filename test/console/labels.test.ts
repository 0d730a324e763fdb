/** The labels of a tenant in the console's form. */
import { expect, test } from 'vitest';
import { labelsPatch, textOfLabels } from '../../console/pages/tenants/labels.ts';

const labels = { plan: 'gold', note: ' two\nlines ', team: 'a=b' };
const text = textOfLabels(labels);

test.each([
  [text, {}],
  [text.replace('gold', 'silver'), { plan: 'silver' }],
  [text.replace('plan=gold\n', 'stage=production\n'), { plan: null, stage: 'production' }],
])('editing the labels to %j sends only the changed labels', (edited, patch) => {
  expect(labelsPatch(labels, edited)).toEqual(patch);
});
