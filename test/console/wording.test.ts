/** Labels that say what an action will do, and audit entries as sentences. */
import { expect, test } from 'vitest';
import { describeEvent, describeOperatorEvent } from '../../console/pages/access/audit-text.ts';
import { revertLabel, writeLabel } from '../../console/pages/keys/write/button-labels.ts';

test('a button names its deletions first', () => {
  const put = { name: 'a', before: null, after: new Uint8Array() };
  const deletion = { ...put, after: null };
  expect(revertLabel(79, 3)).toBe('Revert: delete 79 keys, restore 3');
  expect(revertLabel(0, 1)).toBe('Revert: restore 1 key');
  expect(writeLabel([put, put])).toBe('Write 2 changes');
  expect(writeLabel([put, deletion])).toBe('Delete 1 key, write 1');
});

test.each([
  [
    'members-change',
    'voters 0,1,2; learners ',
    {},
    'Requested a membership change: voters 0, 1, 2; learners none',
  ],
  [
    'settings-apply',
    '',
    { revision: 3, state: 'active', quota_bytes: 500_000_000 },
    'The tenant is now active, with a quota of 477 MiB',
  ],
  [
    'revert',
    '',
    { key: '\0', range_end: '\0', revision: 1200 },
    'Reverted all keys to revision 1,200',
  ],
  [
    'role-grant-permission',
    'editor',
    { permission: 'READWRITE', key: 'app/', range_end: 'app0' },
    'Granted role editor read and write access to app/…',
  ],
  ['future-action', 'x', { n: 1 }, 'future-action x n: 1'],
])('the audit event %s is readable', (action, subject, detail, text) => {
  expect(describeEvent({ action, subject, detail })).toBe(text);
});

test.each([
  ['tenant-clone', { from: 'shop', revision: 0 }, 'Cloned the current keys of tenant shop as acme'],
  ['tenant-delete', { id: 'x' }, 'Deleted tenant acme'],
  [
    'tenant-clone',
    { from: 'shop', revision: 1200 },
    'Cloned tenant shop at revision 1,200 as acme',
  ],
  [
    'tenant-change',
    { id: 'x', state: 'suspended', quota_bytes: null },
    'Changed tenant acme: state suspended, default quota',
  ],
  [
    'tenant-change',
    { regions: ['apac', 'oc'], labels: { plan: 'gold', trial: null } },
    'Changed tenant acme: regions apac, oc, label plan=gold, label trial removed',
  ],
])('the operator event %s is readable', (action, detail, text) => {
  expect(describeOperatorEvent({ action, subject: 'acme', detail })).toBe(text);
});
