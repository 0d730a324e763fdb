/**
 * etcd's downgrade job, in which an operator announces a downgrade by one minor version. etcd
 * stores the announcement and waits for older binaries to join. Quorate only stores and reports it.
 */
import { create } from '@bufbuild/protobuf';
import { loggedSeries, seriesOf } from '../../common/etcd/downgrade-target.ts';
import {
  DowngradeRequest_DowngradeAction as Action,
  type DowngradeRequest,
  type DowngradeResponse,
  DowngradeResponseSchema,
} from '../../common/gen/maintenance_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { groupAdmin } from '../access/needs.ts';
import { clusterRulesVersion } from '../common/rules-versions.ts';
import { failure, type Outcome } from '../state/outcome.ts';
import { kinds } from '../state/records.ts';
import { header } from '../state/reply.ts';
import type { Store } from '../state/store.ts';
import { tagged } from './result.ts';
import type { CommandSpec } from './spec.ts';

const noName = '';
/** An entry's result must never change, so the host puts the current version into the response. */
const versionInResults = '3.5.0';

export const downgradeCommand: CommandSpec<'downgrade'> = {
  rulesVersion: () => clusterRulesVersion,
  sender: () => 'client',
  needs: () => groupAdmin,
  refusal: () => null,
  isRefusedIfCorrupt: () => false,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: null,
  apply: (store, request, { index }) => tagged('downgrade', applyDowngrade(store, request, index)),
};

/** Returns the target version as it is in the log, or null if no downgrade is announced. */
export function downgradeTarget({ records }: Store): string | null {
  const data = records.get(kinds.downgrade, noName);
  return data && new TextDecoder().decode(data);
}

/** Returns the error that announcing this version would cause now, or null if it is allowed. */
export function downgradeRefusal(store: Store, version: string): EtcdErrorName | null {
  const series = seriesOf(version);
  if (series === null) return 'WrongDowngradeVersionFormat';
  if (series !== loggedSeries) return 'InvalidDowngradeTargetVersion';
  return downgradeTarget(store) === null ? null : 'DowngradeInProcess';
}

/** `index` is the log index of the entry that is being applied. */
function applyDowngrade(
  store: Store,
  { action, version }: DowngradeRequest,
  index: number,
): Outcome<DowngradeResponse> {
  const { records, progress } = store;
  const refused = refusalOf(store, action, version);
  if (refused) return failure(refused);
  if (action === Action.ENABLE)
    records.put(kinds.downgrade, noName, new TextEncoder().encode(version), index);
  else if (action === Action.CANCEL) records.delete(kinds.downgrade, noName, index);
  const response = { header: header(progress.revision), version: versionInResults };
  return { ok: true, response: create(DowngradeResponseSchema, response) };
}

function refusalOf(store: Store, action: Action, version: string): EtcdErrorName | null {
  switch (action) {
    case Action.VALIDATE:
    case Action.ENABLE:
      return downgradeRefusal(store, version);
    case Action.CANCEL:
      return downgradeTarget(store) === null ? 'NoInflightDowngrade' : null;
    default:
      action satisfies never;
      return 'UnknownMethod';
  }
}
