/**
 * Monitors the other nodes and the certificates for `quorate serve`, and logs each change that may
 * need an operator's attention once, in one line. Lost nodes also cause alerts (serve/outage-alerts.ts).
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type Certificates,
  type Period,
  parseChain,
  periodsOf,
  validityProblem,
} from '../../cli/system/certificates.ts';
import type { NodeOutage } from '../../src/common/reports/registry-health.ts';
import { dayMs } from '../../src/common/util/parse-time.ts';
import { decodeList, isRemoved, type NodeList } from '../common/node-list.ts';
import { misdirectedStatus, nodeHeaders, pingStatus } from '../common/nodes.ts';
import { OutageAlerts } from './serve/outage-alerts.ts';
import {
  type Cluster,
  listOf,
  notesIn,
  numberOf,
  removedError,
  saveRemoval,
  withSavedNodeList,
} from './serving/cluster-file.ts';
import { isListOf } from './serving/joining.ts';
import { peersOf, post, tlsFault } from './serving/peer-http.ts';

function log(line: string): void {
  console.log(`${new Date().toISOString()} ${line}`);
}

const probeEveryMs = 2_000;
const probeTimeoutMs = 2_000;
/** A single failed probe is not reported. */
const failuresMin = 2;
/**
 * A node that has never responded gets more time, because it may be starting or may have just
 * joined.
 */
const firstFailuresMin = 15;

/** Unlike the date, it does not jump while the process runs. */
const epochMs = () => performance.timeOrigin + performance.now();

/** Resolves with an error once this node has been removed. It does not keep the process alive. */
export async function monitorNodes(
  dataDirectory: string,
  cluster: Cluster,
  loadedTls: () => Certificates | null,
  report: (outage: NodeOutage) => Promise<boolean>,
): Promise<Error> {
  const own = numberOf(cluster);
  const outages = new Outages();
  const alerts = new OutageAlerts(own, join(notesIn(dataDirectory), 'outage.json'), report);
  for (;;) {
    await sleep(probeEveryMs, undefined, { ref: false });
    const startedMs = epochMs();
    const known = listOf(withSavedNodeList(dataDirectory, cluster));
    let wasRemoved = isRemoved(known, own);
    const peers = peersOf(dataDirectory, cluster);
    const probes = peers.map(async ({ name, url, headers }) => {
      // This node may have been cut off during its removal.
      const onList = (list: NodeList) => {
        if (!isListOf({ name, url }, list) || !isRemoved(list, own)) return;
        wasRemoved = true;
        saveRemoval(dataDirectory, list);
      };
      return [name, ...(await probe(url, headers, loadedTls(), onList))] as const;
    });
    const results = await Promise.all(probes);
    if (wasRemoved) return removedError(cluster);
    for (const line of outages.record(results)) log(line);
    const probed = peers.map(({ name, number }, at) => {
      const isLeaving = known.nodes.some((node) => node.number === number && node.leaving);
      return { name, number, isLeaving, isThere: results[at]?.[1] === true };
    });
    void alerts.record(probed, startedMs, epochMs());
  }
}

/**
 * Returns whether the node responds. If it does not, includes the reason, unless that is a plain
 * network failure.
 */
async function probe(
  url: string,
  headers: Readonly<Record<string, string>>,
  tls: Certificates | null,
  onList: (list: NodeList) => void,
): Promise<readonly [isThere: boolean, reason?: string]> {
  try {
    const response = await post(url, {}, tls, AbortSignal.timeout(probeTimeoutMs), headers);
    response.resume();
    if (response.statusCode === pingStatus) return [true];
    const list = response.headers[nodeHeaders.nodes];
    if (typeof list === 'string') onList(decodeList(list));
    const reason = refusals[response.statusCode ?? 0];
    return reason ? [false, reason] : [false];
  } catch (error) {
    const reason = tls && certificateProblem(error, tls);
    return reason ? [false, reason] : [false];
  }
}

const refusals: Readonly<Record<number, string>> = {
  403: 'it rejects the cluster secret of this node',
  [misdirectedStatus]: 'another node or cluster responds at its URL',
};

/** Explains a failed connection to a peer. Returns null if nothing points to a certificate. */
export function certificateProblem(
  error: unknown,
  { chain }: Pick<Certificates, 'chain'>,
): string | null {
  // A peer may close the connection without giving a reason.
  const own = parseChain(chain).map(validityProblem).find(Boolean);
  if (own) return `the certificate in this node's --peer-cert-file ${own}`;
  const tlsProblem = tlsFault(error)?.replaceAll('\n', '');
  if (!tlsProblem) return null;
  const alert = /ERR_SSL_\w*ALERT_(\w*(?:CERTIFICATE|UNKNOWN_CA)\w*)/.exec(tlsProblem)?.[1];
  if (alert) return `it rejects the certificate in this node's --peer-cert-file (${alert})`;
  return tlsProblem.includes('ERR_SSL_')
    ? `the TLS handshake failed (${(error as NodeJS.ErrnoException).code})`
    : `its certificate was rejected: ${tlsProblem}`;
}

/** Tracks which nodes are unreachable, and whether the others form a quorum. */
export class Outages {
  private readonly failures = new Map<string, number>();
  /** The last reason that was logged for each unreachable node. */
  private readonly reasons = new Map<string, string>();
  private hasQuorum = true;

  /** Records the latest probe result of each other node. Returns a log line for each change. */
  record(
    others: readonly (readonly [name: string, isThere: boolean, reason?: string])[],
  ): string[] {
    const lines: string[] = [];
    for (const [name, isReachable, reason] of others) {
      // The count of a node that has never responded starts below 0.
      const before = this.failures.get(name) ?? failuresMin - firstFailuresMin;
      const failures = isReachable ? 0 : before + 1;
      this.failures.set(name, failures);
      const isNewReason = reason !== undefined && reason !== this.reasons.get(name);
      if (failures === failuresMin || (failures > failuresMin && isNewReason)) {
        lines.push(`Node ${name} is unreachable${reason ? `: ${reason}` : ''}`);
        this.reasons.set(name, reason ?? '');
      }
      if (isReachable && before >= failuresMin) lines.push(`Node ${name} is reachable again`);
    }
    const unreachable = others.filter(
      ([name]) => (this.failures.get(name) ?? 0) >= failuresMin,
    ).length;
    const all = others.length + 1;
    const hasQuorum = 2 * (all - unreachable) > all;
    if (hasQuorum !== this.hasQuorum)
      lines.push(
        hasQuorum
          ? `Quorum restored: ${all - unreachable} of ${all} nodes are reachable`
          : `Quorum lost: only ${all - unreachable} of ${all} nodes ${all - unreachable === 1 ? 'is' : 'are'} reachable, so writes and linearizable reads are blocked`,
      );
    this.hasQuorum = hasQuorum;
    return lines;
  }
}

const expiryCheckMs = 60_000;
const soonMs = 30 * dayMs;
/** The fraction of its lifetime at which a short-lived certificate counts as expiring. */
const soonShare = 0.2;

/** `inUse` returns null if the flags with this prefix are not given. */
export async function monitorCertificates(
  prefix: '--' | '--peer-',
  inUse: () => Certificates | null,
): Promise<void> {
  const reported = new Map<string, string | null>();
  for (let tls = inUse(); tls !== null; tls = inUse()) {
    const { chain, authority } = periodsOf(tls);
    const periods = { 'cert-file': chain, 'trusted-ca-file': authority };
    for (const [flag, period] of Object.entries(periods)) {
      const expiry = period ? upcomingExpiry(period, new Date()) : null;
      if (expiry && expiry !== reported.get(flag))
        log(`The certificate in ${prefix}${flag} expires on ${expiry}. Renew it`);
      reported.set(flag, expiry);
    }
    await sleep(expiryCheckMs, undefined, { ref: false });
  }
}

/** Returns the expiry time if it is near, and null otherwise. */
export function upcomingExpiry({ expiresMs, lifetimeMs }: Period, now: Date): string | null {
  const isSoon = expiresMs - Number(now) <= Math.min(soonMs, soonShare * lifetimeMs);
  return isSoon ? new Date(expiresMs).toISOString() : null;
}
