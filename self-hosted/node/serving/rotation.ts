/**
 * Decides when a node restarts workerd to load renewed certificates, and which ones it loads.
 *
 * Which: the node probes its peers with each mix of old and new files, and takes the newest mix that reaches the
 * most. A new CA thus takes up to three restarts: trust both CAs, present the new certificate, drop the old CA.
 *
 * When: a node claims the turn, then reads the other nodes' claims, and withdraws if it finds one. Of two nodes
 * that claim at once, at least one sees the other. This needs no quorum, which bad certificates may have broken.
 */

import { type Certificates, type Period, periodsOf } from '../../../cli/system/certificates.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';

/** The certificates of workerd's peer port and HTTP-only port. Null if the port has no TLS. */
export interface WorkerdTls {
  readonly peer: Certificates | null;
  readonly client: Certificates | null;
}

/** The state that a node reports to its peers. */
export interface RotationState {
  readonly claimsTurn?: boolean;
  /** Its certificate is about to expire, and it may need its peers to trust a new CA first. */
  readonly isUrgent?: boolean;
}

export interface RotatingNode {
  /** Connects to each other node with `tls`. A node's state is null if that fails. */
  probe(tls: Certificates | null): Promise<ReadonlyMap<string, RotationState | null>>;
  /** Returns why the cluster cannot spare a node now, or null if it can. */
  risk(): Promise<string | null>;
  restart(tls: WorkerdTls): Promise<void>;
  log(line: string): void;
}

interface Restart {
  readonly tls: WorkerdTls;
  /** The reason to restart even if the cluster cannot spare this node. */
  readonly forcedBy: string | null;
}

/** A string is the reason to wait. */
type Plan = Restart | string;

const anotherTurn = 'another node is restarting';
/** A renewal is urgent in this share of a certificate's lifetime, which begins after the expiry alert fires. */
const urgent = { share: 0.1, minMs: 60_000, maxMs: 24 * 3_600_000 };
/** With this little time left, a node presents its new certificate even if some peers reject it. */
const lastChanceMs = 15_000;
/** A node that has been unreachable for less time may be taking its turn. */
const restartMaxMs = 30_000;
/** Checking the risk wakes every tenant, so a long wait checks rarely. */
const pauseMaxMs = 30_000;

export class Rotation {
  readonly state = { claimsTurn: false, isUrgent: false };
  loaded: WorkerdTls;
  private readonly node: RotatingNode;
  private unreachableSince = new Map<string, number>();
  private wait:
    | { reason: string; wanted: WorkerdTls; sinceMs: number; untilMs: number }
    | undefined;

  constructor(loaded: WorkerdTls, node: RotatingNode) {
    this.loaded = loaded;
    this.node = node;
  }

  /** Restarts workerd at most once. Call this at random intervals, so that claims do not keep colliding. */
  async advance(wanted: WorkerdTls): Promise<void> {
    const { node, state, wait } = this;
    const isDone = isSameTls(wanted, this.loaded);
    state.isUrgent = !isDone && isUrgent(this.loaded);
    if (isDone) return this.stopWaiting();
    if (wait && isSameTls(wanted, wait.wanted) && performance.now() < wait.untilMs) return;
    try {
      const plan = await this.takeTurn(wanted);
      if (typeof plan === 'string') return this.postpone(plan, wanted);
      const { tls, forcedBy } = plan;
      const warning = forcedBy ? `. This may interrupt service briefly, because ${forcedBy}` : '';
      node.log(`Restarting workerd to ${purposeOf(tls, this.loaded, wanted)}${warning}`);
      await node.restart(tls);
      this.loaded = tls;
      this.stopWaiting();
      const result = isSameTls(tls, wanted) ? '. The renewed certificates are in use' : '';
      node.log(`workerd has restarted${result}`);
    } finally {
      state.claimsTurn = false;
    }
  }

  private async takeTurn(wanted: WorkerdTls): Promise<Plan> {
    const first = await this.plan(wanted);
    if (typeof first === 'string') return first;
    this.state.claimsTurn = true;
    const risk = first.forcedBy ? null : await this.node.risk();
    if (risk !== null) return `the cluster cannot spare this node: ${risk}`;
    const second = await this.plan(wanted);
    if (typeof second === 'string') return second;
    // A peer that starts or stops between two probes distorts a plan.
    const isStable = isSameTls(first.tls, second.tls) && first.forcedBy === second.forcedBy;
    return isStable ? second : anotherTurn;
  }

  private async plan(wanted: WorkerdTls): Promise<Plan> {
    const { loaded } = this;
    const mixes = await Promise.all(
      mixesOf(loaded.peer, wanted.peer).map(async (peer) => {
        const states = await this.node.probe(peer);
        return { peer, states, missed: [...states.keys()].filter((name) => !states.get(name)) };
      }),
    );
    type Mix = (typeof mixes)[number];
    const current = mixes.find(({ peer }) => isSame(peer, loaded.peer)) as Mix;
    const down = current.missed.filter((name) => mixes.every(({ states }) => !states.get(name)));
    const downForMs = this.recordUnreachable(down);
    const states = mixes.flatMap((mix) => [...mix.states.values()]);
    if (states.some((state) => state?.claimsTurn)) return anotherTurn;

    const mayKeepOld = timeLeftMs(loaded.peer) > lastChanceMs;
    const best = mixes
      .filter(({ peer }) => mayKeepOld || peer?.chain === wanted.peer?.chain)
      .reduce((a, b) => (b.missed.length < a.missed.length ? b : a));
    const tls = { peer: best.peer, client: wanted.client };
    if (isSameTls(tls, loaded))
      return `the new CA is not in use yet on ${mixes[0]?.missed.join(', ')}`;

    let forcedBy: string | null = null;
    const ahead = current.missed.filter((name) => !down.includes(name));
    if (ahead.length > 0) forcedBy = `only the new certificates can reach ${ahead.join(', ')}`;
    else if ([this.state, ...states].some((state) => state?.isUrgent))
      forcedBy = 'a certificate is about to expire';
    else if (current.states.size < 2) forcedBy = 'there are fewer than three nodes';
    // Only the expiry of a peer certificate would break the quorum anyway.
    const patienceMs = Math.min(restartMaxMs, timeLeftMs(loaded.peer) / 2);
    if (down.length > 0 && (forcedBy === null || downForMs < patienceMs))
      return `no response from ${down.join(', ')}`;
    return { tls, forcedBy };
  }

  /** Returns for how long all of these nodes have been unreachable. */
  private recordUnreachable(names: readonly string[]): number {
    const [before, nowMs] = [this.unreachableSince, performance.now()];
    this.unreachableSince = new Map(names.map((name) => [name, before.get(name) ?? nowMs]));
    return nowMs - Math.max(...this.unreachableSince.values());
  }

  private postpone(reason: string, wanted: WorkerdTls): void {
    if (reason === anotherTurn) return;
    const { wait, loaded } = this;
    const nowMs = performance.now();
    if (reason !== wait?.reason) this.node.log(`Certificate renewal is waiting: ${reason}`);
    const sinceMs = reason === wait?.reason ? wait.sinceMs : nowMs;
    const leftMs = timeLeftMs(loaded.peer, loaded.client);
    const pauseMs = Math.min((nowMs - sinceMs) / 10, leftMs / 30, pauseMaxMs);
    this.wait = { reason, wanted, sinceMs, untilMs: nowMs + pauseMs };
  }

  private stopWaiting(): void {
    this.wait = undefined;
    this.unreachableSince.clear();
  }
}

/** The distinct mixes of old and new files, newest first. */
function mixesOf(old: Certificates | null, renewed: Certificates | null): (Certificates | null)[] {
  if (old === null || renewed === null) return [null];
  const authorities = [...new Set([...renewed.authorities, ...old.authorities])];
  const all = [renewed, { ...renewed, authorities }, { ...old, authorities }, old];
  return all.filter((mix, at) => all.findIndex((other) => isSame(mix, other)) === at);
}

function purposeOf(next: WorkerdTls, loaded: WorkerdTls, wanted: WorkerdTls): string {
  if (next.peer?.chain !== loaded.peer?.chain) return 'present the new peer certificate';
  if (isSame(next.peer, loaded.peer)) return 'reload the certificates of --listen-client-http-urls';
  return isSame(next.peer, wanted.peer)
    ? 'trust exactly the CAs in --peer-trusted-ca-file'
    : 'trust both the old and the new peer CA';
}

function isSame(a: Certificates | null, b: Certificates | null): boolean {
  const trusted = (tls: Certificates | null) => [...new Set(tls?.authorities)].sort().join();
  return a === b || (a?.chain === b?.chain && trusted(a) === trusted(b));
}

export function isSameTls(a: WorkerdTls, b: WorkerdTls): boolean {
  return isSame(a.peer, b.peer) && isSame(a.client, b.client);
}

/** `periodsOf` verifies signatures, and a renewal may wait for weeks. */
const knownPeriods = new WeakMap<Certificates, Period[]>();

function allPeriods(all: readonly (Certificates | null)[]): Period[] {
  return all.flatMap((tls) => {
    if (tls === null) return [];
    const periods =
      knownPeriods.get(tls) ??
      Object.values(periodsOf(tls)).filter((period) => period !== undefined);
    knownPeriods.set(tls, periods);
    return periods;
  });
}

function timeLeftMs(...all: readonly (Certificates | null)[]): number {
  return Math.min(...allPeriods(all).map(({ expiresMs }) => expiresMs)) - dateMs();
}

function isUrgent({ peer, client }: WorkerdTls): boolean {
  return allPeriods([peer, client]).some(({ expiresMs, lifetimeMs }) => {
    const marginMs = Math.min(Math.max(urgent.share * lifetimeMs, urgent.minMs), urgent.maxMs);
    return expiresMs - dateMs() <= marginMs;
  });
}
