/** Warns about the parts of an etcd snapshot that the copy cannot use. */

import { inOneLine } from '../../../cli/commands/output.ts';
import { bcryptCostMax, isVerifiableBcrypt } from '../../../src/common/auth/bcrypt.ts';
import { AlarmType } from '../../../src/common/gen/maintenance_pb.js';
import type { Snapshot } from './source.ts';

export function* warningsAbout({ alarms = [], users }: Snapshot): Generator<string> {
  if (alarms.includes(AlarmType.CORRUPT))
    yield 'etcd has raised a CORRUPT alarm, so the member that is copied may differ from the others. The alarm is not copied';
  if (alarms.includes(AlarmType.NOSPACE))
    yield 'etcd has raised a NOSPACE alarm, which is not copied';
  const names = users
    .filter(({ passwordHash }) => passwordHash !== '' && !isVerifiableBcrypt(passwordHash))
    .map(({ name }) => name);
  if (names.length > 0) yield lockedOut(names);
}

export function lockedOut(names: readonly string[]): string {
  return `these users need a new password, because their hash is missing or has a bcrypt cost above ${bcryptCostMax}: ${names.map(inOneLine).join(', ')}`;
}
