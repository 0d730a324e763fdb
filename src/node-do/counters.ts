/**
 * Counts this instance's work and cost (MemberCounters in src/common/protocol/member.ts). Operations are
 * counted from their results, because the state machine is a pure function and counts nothing.
 */
import type { TxnResponse } from '../common/gen/rpc_pb.js';
import type { MemberCounters, MemberTotals } from '../common/protocol/member.ts';
import type { CommandResult } from '../kv/state-machine.ts';
import type { Platform } from './platform.ts';

type Mutable<T> = { -readonly [K in keyof T]: T[K] };

export type Totals = Mutable<Required<MemberTotals>>;
export type Counters = Mutable<Omit<MemberCounters, 'totals'>> & {
  readonly totals: Totals;
  /** Requests for data, as the tenant's `requests_per_second` counts them, and renewals of leases. */
  served: number;
  /** Data requests and renewals that the rate limit refused. */
  limited: number;
  /** Requests that failed with an error at this member, including the rate-limited ones. */
  failed: number;
};

export function newCounters(): Counters {
  return {
    requestsIn: { client: 0, peer: 0, birth: 0, status: 0, watch: 0 },
    watchMessages: 0,
    requestsOut: { peer: 0, birth: 0, relay: 0 },
    rowsRead: 0,
    rowsWritten: 0,
    commits: 0,
    alarms: 0,
    elections: 0,
    proposals: 0,
    entriesApplied: 0,
    reads: 0,
    served: 0,
    limited: 0,
    failed: 0,
    totals: {
      leaderChanges: 0,
      failedProposals: 0,
      failedReads: 0,
      ranges: 0,
      puts: 0,
      deletes: 0,
      txns: 0,
      leasesGranted: 0,
      leasesEnded: 0,
      leasesExpired: 0,
      leasesRenewed: 0,
      watchEvents: 0,
      clientBytesReceived: 0,
      clientBytesSent: 0,
      localReads: 0,
      quorumReads: 0,
      peerFrames: 0,
    },
  };
}

/** As in etcd, every member counts what it applies, whichever member was the leader. */
export function countCommand(totals: Totals, result: CommandResult, isLeader: boolean): void {
  if (!result.ok) return;
  const { response } = result;
  switch (response.case) {
    case 'put':
      totals.puts += 1;
      return;
    case 'deleteRange':
      totals.deletes += 1;
      return;
    case 'txn':
      countTxn(totals, response.value);
      return;
    case 'increment': {
      if (response.value.exceeded) return;
      const { counters, txn } = response.value;
      if (txn) countTxn(totals, txn);
      else totals.puts += 1;
      for (const { exceeded, created, lease } of counters) {
        if (exceeded) totals.puts -= 1;
        if (created && lease !== 0n) totals.leasesGranted += 1;
      }
      return;
    }
    case 'ttlPut':
      totals.puts += 1;
      totals.leasesGranted += 1;
      return;
    case 'expire':
      totals.leasesEnded += response.value.count;
      if (isLeader) totals.leasesExpired += response.value.count;
      return;
    case 'leaseGrant':
      totals.leasesGranted += 1;
      return;
    case 'leaseExpire':
      if (isLeader && !response.value.left) totals.leasesExpired += 1;
      return;
    case 'leaseRevoke':
    case 'compact':
    case 'revert':
    case 'auth':
    case 'alarm':
    case 'downgrade':
    case 'member':
    case 'tenant':
      return;
    default:
      response satisfies never;
  }
}

/** A transaction with a single operation counts as that operation. */
export function countTxn(totals: Totals, response: TxnResponse): void {
  if (countOperations(totals, response) > 1) totals.txns += 1;
}

function countOperations(totals: Totals, { responses }: TxnResponse): number {
  let count = 0;
  for (const { response } of responses) {
    switch (response.case) {
      case 'responseTxn':
        count += countOperations(totals, response.value);
        continue;
      case 'responseRange':
        totals.ranges += 1;
        break;
      case 'responsePut':
        totals.puts += 1;
        break;
      case 'responseDeleteRange':
        totals.deletes += 1;
        break;
    }
    count += 1;
  }
  return count;
}

/** Returns a platform that counts each write that succeeds. */
export function countingCommits(platform: Platform, counters: Counters): Platform {
  const counted = (write: Platform['write']) => (work: () => void) => {
    write(work);
    counters.commits += 1;
  };
  return {
    ...platform,
    transaction: counted((work) => platform.transaction(work)),
    write: counted((work) => platform.write(work)),
  };
}
