/** etcd's downgrade job, which Quorate only stores and reports. */
import { describe, expect, test } from 'vitest';
import { loggedTarget, reportedTarget } from '../../src/common/etcd/downgrade-target.ts';
import { DowngradeRequest_DowngradeAction as Action } from '../../src/common/gen/maintenance_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { downgrade } from './maintenance.ts';
import { Machine } from './support.ts';

const announce = (version: string): Uint8Array => downgrade({ action: Action.ENABLE, version });
const cancel = downgrade({ action: Action.CANCEL });

describe('a downgrade', () => {
  test.each([
    ['3.4', null],
    ['3.4.0', null],
    ['3.4.23', null],
    ['3.4.0-rc.1', null],
    ['3.5', 'InvalidDowngradeTargetVersion'],
    ['3.6', 'InvalidDowngradeTargetVersion'],
    ['3.3', 'InvalidDowngradeTargetVersion'],
    ['2.4', 'InvalidDowngradeTargetVersion'],
    ['', 'WrongDowngradeVersionFormat'],
    ['abc', 'WrongDowngradeVersionFormat'],
    ['3', 'WrongDowngradeVersionFormat'],
    ['3.', 'WrongDowngradeVersionFormat'],
    ['v3.4', 'WrongDowngradeVersionFormat'],
    ['3.4.0.0', 'WrongDowngradeVersionFormat'],
    ['3.4\n', 'WrongDowngradeVersionFormat'],
  ])('to "%s"', (version, refusal) => {
    const machine = new Machine();
    expect(machine.machine.downgradeRefusal(version)).toBe(refusal);
    expect(machine.error(announce(version))).toBe(refusal ?? 'ok');
  });

  test('can be announced only once, and can be cancelled', () => {
    const machine = new Machine();
    expect(machine.error(cancel)).toBe('NoInflightDowngrade');
    expect(machine.ok('downgrade', announce('3.4')).version).toBe('3.5.0');
    machine.reopen();
    expect(machine.machine.downgradeRefusal('3.4')).toBe('DowngradeInProcess');
    expect(machine.error(announce('3.4'))).toBe('DowngradeInProcess');
    expect(machine.ok('downgrade', cancel).version).toBe('3.5.0');
    expect(machine.error(cancel)).toBe('NoInflightDowngrade');
    expect(machine.machine.downgradeRefusal('3.4')).toBe(null);
  });

  test.each([
    ['3.6', '3.6.0'],
    ['3.6.14', '3.6.0'],
    ['3.4.23', '3.4.0'],
  ])(
    'that a client requests for %s is logged as 3.4, which released members accept',
    (version, reported) => {
      const machine = new Machine();
      expect(loggedTarget(version)).toMatch(/^3\.4\./);
      machine.ok('downgrade', announce(loggedTarget(version)));
      expect(reportedTarget(machine.machine.downgradeTarget ?? '')).toBe(reported);
    },
  );

  test('is refused under older rules', () => {
    const machine = new Machine();
    machine.applyEntry(encodeBatch([announce('3.4')], 3));
    expect(machine.results.at(-1)).toEqual([{ ok: false, error: 'NotCapable' }]);
  });
});
