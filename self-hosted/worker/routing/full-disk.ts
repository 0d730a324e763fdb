/** Refuses writes while a standalone server's disk is full, and names a full disk as the cause of a failure. */

import type { EtcdErrorName } from '../../../src/common/protocol/errors.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import { abortAfter } from '../../../src/common/util/abort-after.ts';
import { InFlightCounter } from '../../../src/group/in-flight.ts';
import { type Refused, refused } from '../../../src/group/result.ts';
import type { RoutedRequest } from '../../../src/group/routing.ts';
import { isDiskFull, measurePath } from '../../common/disk.ts';
import { type ListEnv, nodeList } from '../../common/node-list.ts';

/** A member that cannot even open its database causes these errors. */
const possibleDiskErrors: ReadonlySet<string> = new Set<EtcdErrorName>([
  'NoLeader',
  'OutcomeUnknown',
  'Timeout',
]);

const diskCheckTimeoutMs = 250;
/** Each check takes a connection, and thousands of writes may fail together. */
const diskChecksMax = 4;
const diskChecks = perIsolate(() => new InFlightCounter(diskCheckTimeoutMs));

/** All members of a standalone server share its disk, so the write need not be sent. */
export function isBlockedByDisk({ env, tenant, kind }: RoutedRequest<ListEnv>): boolean {
  return isDiskFull(tenant) && kind === 'write' && nodeList(env) === null;
}

/** Attributes a failed request to the full disk. An unknown outcome stays unknown. */
export async function attributeToFullDisk(
  { env, tenant }: RoutedRequest<ListEnv>,
  result: Refused,
): Promise<Refused> {
  const { DATA_FILES } = env;
  const mayCheck = !isDiskFull(tenant) && diskChecks().count(steadyMs()) < diskChecksMax;
  // A commit may have failed because the disk has filled up since the last measurement.
  if (DATA_FILES && result.error === 'OutcomeUnknown' && mayCheck)
    await abortAfter(diskCheckTimeoutMs, (signal) =>
      DATA_FILES.fetch(`http://files${measurePath}`, { signal }),
    )
      .catch(() => {})
      .finally(diskChecks().begin(steadyMs()));
  if (!isDiskFull(tenant) || !possibleDiskErrors.has(result.error)) return result;
  if (!result.outcomeUnknown && nodeList(env) === null) return refused('DiskFull', false, '');
  return { ...result, detail: `this node's disk is full. ${result.detail}`.trimEnd() };
}
