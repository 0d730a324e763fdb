/**
 * A seed's plan: its shape, and a list of timed decisions. The plan depends only on the seed and
 * not on the course of the run, so a run can be repeated with some decisions omitted.
 *
 * A decision that is impossible when its time comes (no leader to transfer from, a slot that must
 * not be lost) is skipped. The run counts the decisions that were carried out.
 */
import { currentRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import type { Tuning } from '../../../src/node-do/member/host.ts';
import type { CodeVersion } from '../../../src/node-do/platform.ts';
import { Random } from '../../support/random.ts';
import { regressions } from '../regressions.ts';
import { type Odds, oddsOf } from './odds.ts';

export interface Shape {
  readonly seed: number;
  readonly size: 1 | 3 | 5;
  readonly tuning: Tuning;
  /** The one-way latency. Each link draws its own from between half and twice this value. */
  readonly latencyMs: number;
  /** A commit takes between 0 and this long to become durable. */
  readonly commitMsMax: number;
  /** The largest initial offset of a slot's clock, in either direction. */
  readonly skewMsMax: number;
  /** Timers fire late and read the time for which they were set, and nobody sets a clock back. */
  readonly hasCloudflareClock: boolean;
  /** Read leases are turned on early, and off and on again later. */
  readonly hasReadLeases: boolean;
  /** Most reads at a member ignore the revision (marked-reads.ts). */
  readonly hasMarkedReads: boolean;
  readonly code: CodeVersion;
  /** The slots whose voters should lead, best first. */
  readonly preferredPlaces: readonly number[];
  readonly clients: number;
  /** The duration of the plan. */
  readonly chaosMs: number;
}

export interface Plan {
  readonly shape: Shape;
  /** In chronological order. */
  readonly decisions: readonly Decision[];
}

/** A slot's number, or whichever slot leads at that time. */
export type Target = number | 'leader';

export type ReadVia = 'router' | 'here' | 'serializable';

export type ClientOp =
  | { readonly op: 'put' | 'delete' | 'increment'; readonly key: string }
  | { readonly op: 'move'; readonly key: string; readonly other: string }
  | { readonly op: 'get' | 'range'; readonly key: string; readonly via: ReadVia; place: number }
  /** Reads the state `back` revisions ago. */
  | { readonly op: 'history'; readonly key: string; readonly back: number }
  | { readonly op: 'compact'; readonly back: number }
  | LeaseOp
  | LockOp;

/**
 * `dice` selects one of the leases that the client has requested. TTLs are in seconds. `attach`
 * puts one more key with the lease, and `look` reads all of its keys.
 */
export type LeaseOp =
  | { readonly op: 'grant'; readonly ttl: number; readonly dice: number }
  | { readonly op: 'keepAlive' | 'revoke' | 'attach'; readonly dice: number }
  | { readonly op: 'look'; readonly dice: number; readonly via: ReadVia; readonly place: number };

/**
 * Acquires the lock or times out, writes the protected register, and finishes as `end` specifies.
 */
export interface LockOp {
  readonly op: 'lock';
  readonly ttl: number;
  /** With 0, the client acquires the lock only if it is free. */
  readonly waitMs: number;
  /** Whether the client also writes while it waits. */
  readonly early: boolean;
  readonly writes: number;
  /**
   * With `stall`, the client pauses until its lease has expired and then writes. With `vanish`, it
   * stops for good. With `revoke`, it revokes its own lease.
   */
  readonly end: 'release' | 'stall' | 'vanish' | 'revoke';
  /** How long after the lease's expiry a stalled client writes. */
  readonly lateMs: number;
}

export const lockerNumbers = [61, 62, 63, 64];

export type ChangeKind = 'add' | 'grow' | 'promote' | 'demote' | 'remove' | 'replace' | 'mend';

export type Fault =
  | { readonly do: 'cut'; readonly from: Target; readonly to: Target; readonly bothWays: boolean }
  | { readonly do: 'isolate'; readonly place: Target; readonly fromClients: boolean }
  | { readonly do: 'split'; readonly side: readonly number[] }
  | { readonly do: 'strand'; readonly client: number; readonly place: Target }
  | { readonly do: 'lossy'; readonly probability: number }
  | { readonly do: 'lossyResponses'; readonly probability: number }
  | { readonly do: 'duplicates'; readonly probability: number }
  | { readonly do: 'delays'; readonly probability: number; readonly byMs: number }
  | { readonly do: 'refusals'; readonly place: Target; readonly overloaded: boolean }
  | { readonly do: 'slowDisk'; readonly place: Target; readonly commitMs: number }
  /**
   * The storage refuses writes. Null affects every slot, as when a billing plan's rows are used up.
   */
  | { readonly do: 'refuseWrites'; readonly place: Target | null }
  | { readonly do: 'freezeClock'; readonly place: Target }
  | { readonly do: 'lateAlarms'; readonly byMs: number }
  | {
      readonly do: 'crash';
      readonly place: Target;
      readonly moment: CrashAt;
      readonly keeps: boolean;
    }
  | { readonly do: 'supersede'; readonly place: Target };

/** When the process dies: now, or around its next transaction. */
export type CrashAt = 'now' | 'afterTransaction' | 'beforeTransaction' | 'gateOpens';

export type InstantFault =
  | { readonly do: 'evict'; readonly place: Target }
  | { readonly do: 'evictAll' }
  | { readonly do: 'alarm'; readonly place: Target; readonly times: number }
  | { readonly do: 'clock'; readonly place: Target; readonly byMs: number }
  /** The next alarm's handler fails until the platform drops the alarm. */
  | { readonly do: 'dropAlarm'; readonly place: Target }
  | {
      readonly do: 'deploy';
      readonly code: CodeVersion;
      readonly spreadMs: number;
      /** Null means all slots. */
      readonly places: readonly number[] | null;
      readonly downMs: number;
    }
  | { readonly do: 'forgetHints'; readonly client: number }
  | { readonly do: 'wipe'; readonly place: number }
  | { readonly do: 'backup'; readonly place: number }
  | { readonly do: 'restore'; readonly place: number };

/**
 * A quorum is lost permanently, and after a while an operator recovers the group from a survivor.
 */
export interface QuorumLoss {
  readonly do: 'loseQuorum';
  /** Selects the survivor, and the other members that remain. */
  readonly dice: number;
  /** If true, the lost slots are wiped. Otherwise they stay down. */
  readonly comesBack: boolean;
  readonly askedAfterMs: number;
}

export type Admin =
  | { readonly do: 'change'; readonly kind: ChangeKind; readonly dice: number }
  | { readonly do: 'transfer'; readonly place: number }
  | { readonly do: 'localReads'; readonly enabled: boolean };

export type Decision = { readonly at: number } & (
  | ({ readonly do: 'op'; readonly client: number } & { readonly call: ClientOp })
  | { readonly do: 'readAt'; readonly place: number }
  | (Fault & { readonly forMs: number })
  | InstantFault
  | QuorumLoss
  | Admin
);

export const slotsMax = 7;

/** The minimum that every seed must actually carry out, not only plan. */
export const coverageMin = { operations: 300, faults: 30 };

const rules = currentRulesVersion;
export const firstCode: CodeVersion = { rules, protocol: 1, minProtocol: 1 };
const nextCode: CodeVersion = { rules: rules + 1, protocol: 2, minProtocol: 1 };
/** Neither of the other code versions understands this protocol. */
const incompatibleCode: CodeVersion = { rules: rules + 1, protocol: 3, minProtocol: 3 };

/** Every kind of fault. A run's summary table shows how often each happened. */
export const faultKinds = Object.keys({
  cut: true,
  isolate: true,
  split: true,
  strand: true,
  lossy: true,
  lossyResponses: true,
  duplicates: true,
  delays: true,
  refusals: true,
  slowDisk: true,
  refuseWrites: true,
  freezeClock: true,
  lateAlarms: true,
  crash: true,
  supersede: true,
  evict: true,
  evictAll: true,
  alarm: true,
  dropAlarm: true,
  clock: true,
  deploy: true,
  forgetHints: true,
  wipe: true,
  backup: true,
  restore: true,
  loseQuorum: true,
} satisfies Record<(Fault | InstantFault | QuorumLoss)['do'], true>);

/** Every kind of membership change. Each has to succeed in some seeds. */
export const changeKinds = Object.keys({
  add: true,
  grow: true,
  promote: true,
  demote: true,
  remove: true,
  replace: true,
  mend: true,
} satisfies Record<ChangeKind, true>);

export const keys = ['a', 'b', 'c', 'd', 'e', 'f'];

export function makePlan(seed: number): Plan {
  const random = new Random(seed);
  // Features that were added later use their own random stream, so the rest of a seed's plan stays
  // the same.
  const extraRandom = new Random(seed + 0x5eed_0000);
  const odds = oddsOf(seed);
  const baseShape = makeShape(seed, random, odds);
  // These salts are chosen like the ones below.
  const tuning = [
    [withSmallTurns, 0xa25e_0ab2] as const,
    [withRowsAhead, 0xa4ea_3920] as const,
    [withOutgrownSnapshots, 0x5a1f_3889] as const,
  ].reduce(
    (before, [change, salt]) => change(new Random(seed + salt), before, odds),
    baseShape.tuning,
  );
  const latencyMs = withContinents(new Random(seed + 0xfa40_076b), baseShape.latencyMs, odds);
  const shape = { ...baseShape, tuning, latencyMs, preferredPlaces: makeOrder(extraRandom, odds) };
  const afterPauses = makePauses(random, shape);
  const decisions = [
    ...makeOps(random, shape),
    ...makeFaults(random, shape),
    ...makeAdmin(random, shape),
    ...makeVersions(random, shape),
    ...makeStorageLosses(random, shape),
    ...makeDroppedAlarms(extraRandom, shape),
    ...makeIncompatibleDeploy(extraRandom, shape),
    ...makeQuorumLoss(extraRandom, shape),
    ...makeRollback(extraRandom, shape),
    ...makeSupersededFollowers(extraRandom, shape),
    ...makeLeases(new Random(seed + 0x1ea5_0000), shape),
    ...makeClockSetBack(new Random(seed + 0xc10c_0000), shape),
    // With these salts, the seeds in regressions.ts get none of these decisions, and still
    // reproduce their bugs.
    ...makeLeaseKeys(new Random(seed + 0x1ea5_04e2), shape),
    ...makeLocks(new Random(seed + 0x10c5_0018), shape),
    ...makeRefusedWrites(new Random(seed + 0x0f11_ed00), shape),
    ...makeNewcomers(new Random(seed + 0x0aeb_a931), shape),
    ...makeReadLeases(new Random(seed + 0x4ead_0001), shape),
  ]
    .filter((item) => !(shape.hasCloudflareClock && item.do === 'clock' && item.byMs < 0))
    .map((decision) => ({ ...decision, at: afterPauses(decision.at) }));
  decisions.sort((a, b) => a.at - b.at);
  return { shape: { ...shape, chaosMs: afterPauses(shape.chaosMs) }, decisions };
}

function makeShape(seed: number, random: Random, odds: Odds): Omit<Shape, 'preferredPlaces'> {
  return {
    seed,
    size: random.pick(odds.sizes),
    tuning: makeTuning(random, odds),
    latencyMs: random.pick([0.5, 2, 10, 40]),
    commitMsMax: random.pick([0, 1, 10]),
    skewMsMax: random.pick([0, 200, 60_000]),
    // With this salt, no seed that was in regressions.ts before this clock existed gets it.
    hasCloudflareClock: new Random(seed + 0xc1f0_1f1b).next() < odds.cloudflareClock,
    hasReadLeases: hasReadLeases(seed, odds),
    hasMarkedReads: hasMarkedReads(seed),
    code: firstCode,
    clients: random.integer(4, 7),
    chaosMs: random.pick([15_000, 30_000, 45_000]),
  };
}

export function hasMarkedReads(seed: number): boolean {
  const regression = regressions.find((item) => item.seed === seed);
  if (regression) return regression.hasMarkedReads ?? false;
  return hasReadLeases(seed, oddsOf(seed)) && new Random(seed + 0x4ead_0002).next() < 3 / 4;
}

/** A seed that failed without read leases keeps its plan. */
function hasReadLeases(seed: number, odds: Odds): boolean {
  const regression = regressions.find((item) => item.seed === seed);
  if (regression) return regression.hasReadLeases ?? false;
  return new Random(seed + 0x4ead_0000).next() < odds.readLeases;
}

/**
 * Turns read leases on and off, adds learners, and reads often enough at all slots that they hold
 * leases.
 */
function makeReadLeases(random: Random, { hasReadLeases, chaosMs }: Shape): Decision[] {
  if (!hasReadLeases) return [];
  const some = (count: number, make: () => Decision) => Array.from({ length: count }, make);
  const at = () => random.integer(0, chaosMs);
  return [
    ...[200, 1_000, 2_500].map((at) => ({ at, do: 'localReads', enabled: true }) as const),
    ...some(random.pick([2, 6, 12]), () => ({
      at: at(),
      do: 'localReads',
      enabled: random.next() < 0.7,
    })),
    ...some(random.integer(0, 3), () => ({
      at: random.integer(500, 5_000),
      do: 'change',
      kind: 'add',
      dice: random.integer(0, 1_000),
    })),
    ...some(chaosMs / 100, () => ({ at: at(), do: 'readAt', place: random.integer(1, slotsMax) })),
  ];
}

/** In a third of the seeds, the host configures preferred leaders. */
function makeOrder(random: Random, odds: Odds): number[] {
  if (random.next() >= odds.preferredPlaces) return [];
  const order: number[] = [];
  for (let left = random.integer(1, 3); left > 0; left -= 1) {
    const slot = random.integer(1, slotsMax - 2);
    if (!order.includes(slot)) order.push(slot);
  }
  return order;
}

/** Small limits make the rare paths common. */
function makeTuning(random: Random, odds: Odds): Tuning {
  const keptEntries = random.pick(odds.keptEntries);
  const storage = {
    chunkBytesMax: random.pick([60, 200, 262_144]),
    keptEntries,
    entriesPerCheck: random.pick([1, 4, 16]),
    entriesPerCut: random.pick([2, 16, 4_096]),
  };
  if (random.next() < odds.usualLimits) return { storage };
  const core = {
    appendEntriesMax: random.integer(1, 3),
    committedEntriesMax: random.integer(1, 3),
    inflightMessagesMax: random.integer(1, 3),
    uncommittedBytesMax: random.pick([1, 100, 1_000]),
    // A waiting router queries the leader alongside its read, and mistakes a refusal for lack of
    // room for an election.
    pendingReadsMax: Math.max(2, random.integer(1, 5)),
    readSpacingMs: random.integer(0, 5),
    readRequestsMax: random.integer(1, 4),
    commitNoticeMs: random.integer(0, 20),
    // Longer than repairAfterMs, so that an unresponsive follower is left to the repair alarm
    // first.
    snapshotIdleMs: random.pick([15_000, 300_000]),
    promotionLagMax: random.pick([2, 1_000]),
  };
  return { storage, core };
}

const smallestTurns = {
  resultBytesMax: 1,
  workMax: 1,
  pages: { rowsMax: 1, bytesMax: 1 },
};

/**
 * In a quarter of the seeds, a turn applies one operation, or deletes one key of a lease that has
 * ended.
 */
function withSmallTurns(random: Random, tuning: Tuning, odds: Odds): Tuning {
  if (random.next() >= odds.smallTurns) return tuning;
  return { ...tuning, storage: { ...tuning.storage, ...smallestTurns } };
}

/**
 * In some seeds, members are up to 200 ms apart one way, which is too far to resend a lost message
 * within an election timeout.
 */
function withContinents(random: Random, latencyMs: number, odds: Odds): number {
  return random.next() < odds.continents ? 100 : latencyMs;
}

/** In a quarter of the seeds most keep-alives write no row. */
function withRowsAhead(random: Random, tuning: Tuning, odds: Odds): Tuning {
  return random.next() >= odds.rowsAhead ? tuning : { ...tuning, exactRowsMax: 0 };
}

/** In a quarter of the seeds, a few writes are enough to outgrow a snapshot that is being sent. */
function withOutgrownSnapshots(random: Random, tuning: Tuning, odds: Odds): Tuning {
  if (random.next() >= odds.outgrownSnapshots) return tuning;
  const storage = { ...tuning.storage, logAfterSnapshotMax: random.pick([50, 300]) };
  const core = { ...tuning.core, snapshotPauseMs: 200, snapshotPauseMaxMs: 2_000 };
  return { ...tuning, storage, core };
}

/** Returns a function that shifts times to insert pauses, in which the group becomes idle. */
function makePauses(random: Random, { chaosMs }: Pick<Shape, 'chaosMs'>): (at: number) => number {
  const pauses = Array.from({ length: random.integer(0, 2) }, () => ({
    at: random.integer(0, chaosMs),
    ms: random.pick([3_000, 20_000, 200_000]),
  }));
  return (at) => pauses.reduce((sum, pause) => (pause.at <= at ? sum + pause.ms : sum), at);
}

const opsMin = 320;
const opsMax = 420;

function makeOps(random: Random, { clients, chaosMs }: Shape): Decision[] {
  return Array.from({ length: random.integer(opsMin, opsMax) }, () => ({
    at: random.integer(0, chaosMs),
    do: 'op' as const,
    client: random.integer(1, clients),
    call: makeOp(random),
  }));
}

function makeOp(random: Random): ClientOp {
  const key = random.pick(keys);
  const dice = random.integer(1, 100);
  if (dice <= 30) return { op: 'put', key };
  if (dice <= 37) return { op: 'delete', key };
  if (dice <= 47) return { op: 'increment', key };
  if (dice <= 53) return { op: 'move', key, other: random.pick(keys) };
  if (dice <= 56) return { op: 'history', key, back: random.integer(0, 20) };
  if (dice <= 58) return { op: 'compact', back: random.integer(0, 10) };
  const via = random.pick(['router', 'router', 'here', 'serializable'] as const);
  const slot = random.integer(1, slotsMax - 2);
  return { op: dice <= 92 ? 'get' : 'range', key, via, place: slot };
}

/** In a quarter of the seeds, all clocks jump back by far more than any timeout. */
function makeClockSetBack(random: Random, { seed, chaosMs }: Shape): Decision[] {
  if (random.next() >= oddsOf(seed).clocksSetBack) return [];
  const at = random.integer(Math.floor((3 * chaosMs) / 4), chaosMs);
  const slots = Array.from({ length: slotsMax }, (_, before) => before + 1);
  return slots.map((slot) => ({ at, do: 'clock', place: slot, byMs: -600_000 }));
}

/** Most seeds have leases. Their TTLs are short, so that they expire during faults. */
function makeLeases(random: Random, { clients, chaosMs }: Shape): Decision[] {
  const count = random.pick([0, 30, 60]);
  return Array.from({ length: count }, () => {
    const dice = random.integer(0, 1_000);
    const kind = random.integer(1, 10);
    const grant = { op: 'grant', ttl: random.pick([2, 2, 3, 5, 10, 20]), dice } as const;
    const other = { op: kind <= 9 ? 'keepAlive' : 'revoke', dice } as const;
    const call = kind <= 3 ? grant : other;
    return {
      at: random.integer(0, chaosMs),
      do: 'op' as const,
      client: random.integer(1, clients),
      call,
    };
  });
}

/** Keys that are attached to leases, in half of the seeds. */
function makeLeaseKeys(random: Random, { clients, chaosMs }: Shape): Decision[] {
  const count = random.pick([0, 60]);
  return Array.from({ length: count }, () => {
    const dice = random.integer(0, 1_000);
    const via = random.pick(['router', 'router', 'here', 'serializable'] as const);
    const slot = random.integer(1, slotsMax - 2);
    const attach = { op: 'attach', dice } as const;
    return {
      at: random.integer(0, chaosMs),
      do: 'op' as const,
      client: random.integer(1, clients),
      call: random.next() < 0.5 ? attach : ({ op: 'look', dice, via, place: slot } as const),
    };
  });
}

/** Contention for one lock, in a third of the seeds. */
function makeLocks(random: Random, { seed, chaosMs }: Shape): Decision[] {
  const count = random.pick(oddsOf(seed).locks);
  return Array.from({ length: count }, () => ({
    at: random.integer(0, chaosMs),
    do: 'op' as const,
    client: random.pick(lockerNumbers),
    call: {
      op: 'lock' as const,
      ttl: random.pick([2, 2, 3]),
      waitMs: random.pick([0, 3_000, 8_000]),
      early: random.next() < 0.5,
      writes: random.integer(1, 3),
      end: random.pick(['release', 'release', 'release', 'stall', 'vanish', 'revoke'] as const),
      lateMs: random.integer(0, 3_000),
    },
  }));
}

const faultsMin = 34;
const faultsMax = 60;

function makeFaults(random: Random, shape: Shape): Decision[] {
  const begin = random.next() < 0.3 ? 0 : 2_000;
  return Array.from({ length: random.integer(faultsMin, faultsMax) }, () => {
    const at = random.integer(begin, shape.chaosMs);
    if (random.next() < 0.3) return { at, ...makeInstantFault(random, shape) };
    const forMs = random.pick([50, 300, 1_000, 3_000, 12_000]);
    return { at, forMs, ...makeFault(random, shape) };
  });
}

/** In a quarter of the seeds storages refuse to write for a while. */
function makeRefusedWrites(random: Random, { chaosMs }: Shape): Decision[] {
  const count = random.pick([0, 0, 0, 4]);
  return Array.from({ length: count }, () => ({
    at: random.integer(2_000, chaosMs),
    do: 'refuseWrites' as const,
    place: random.next() < 0.5 ? null : randomTarget(random),
    forMs: random.pick([20, 1_000, 5_000]),
  }));
}

function randomTarget(random: Random): Target {
  return random.next() < 0.4 ? 'leader' : random.integer(1, slotsMax - 2);
}

function makeFault(random: Random, { clients }: Shape): Fault {
  const slot = randomTarget(random);
  switch (random.integer(1, 20)) {
    case 1:
    case 2:
      return { do: 'cut', from: slot, to: randomTarget(random), bothWays: random.next() < 0.4 };
    case 3:
    case 4:
    case 5:
      return { do: 'isolate', place: slot, fromClients: random.next() < 0.5 };
    case 6: {
      const side = Array.from({ length: slotsMax }, (_, at) => at + 1);
      return { do: 'split', side: side.filter(() => random.next() < 0.5) };
    }
    case 7:
      return { do: 'strand', client: random.integer(1, clients), place: slot };
    case 8:
      return { do: 'lossy', probability: random.pick([0.05, 0.3]) };
    case 9:
      return { do: 'lossyResponses', probability: random.pick([0.1, 0.5]) };
    case 10:
      return { do: 'duplicates', probability: random.pick([0.1, 0.5]) };
    case 11:
      return {
        do: 'delays',
        probability: random.pick([0.1, 0.6]),
        byMs: random.pick([50, 600, 4_000]),
      };
    case 12:
      return { do: 'refusals', place: slot, overloaded: random.next() < 0.5 };
    case 13:
      return { do: 'slowDisk', place: slot, commitMs: random.pick([30, 300, 1_500]) };
    case 14:
      return { do: 'freezeClock', place: slot };
    case 15:
      return { do: 'lateAlarms', byMs: random.pick([1_000, 60_000]) };
    case 16:
    case 17:
    case 18: {
      const moment = random.pick([
        'now',
        'afterTransaction',
        'beforeTransaction',
        'gateOpens',
      ] as const);
      return { do: 'crash', place: slot, moment, keeps: random.next() < 0.5 };
    }
    default:
      return { do: 'supersede', place: slot };
  }
}

function makeInstantFault(random: Random, { clients, code }: Shape): InstantFault {
  const slot = randomTarget(random);
  switch (random.integer(1, 9)) {
    case 1:
    case 2:
    case 3:
      return { do: 'evict', place: slot };
    case 4:
      return { do: 'evictAll' };
    case 5:
      return { do: 'alarm', place: slot, times: random.integer(1, 2) };
    case 6:
    case 7:
      return { do: 'clock', place: slot, byMs: random.pick([-1_500, -100, 100, 1_500, 60_000]) };
    case 8:
      return { do: 'deploy', code, spreadMs: random.pick([0, 1_000]), places: null, downMs: 0 };
    default:
      return { do: 'forgetHints', client: random.integer(1, clients) };
  }
}

function makeAdmin(random: Random, { seed, chaosMs }: Shape): Decision[] {
  const changes = random.pick(oddsOf(seed).changes);
  const transfers = random.pick([0, 2, 5]);
  const kinds = [
    'add',
    'add',
    'grow',
    'promote',
    'promote',
    'demote',
    'remove',
    'replace',
    'mend',
  ] as const;
  const at = () => random.integer(1_000, chaosMs);
  return [
    ...Array.from({ length: changes }, () => ({
      at: at(),
      do: 'change' as const,
      kind: random.pick(kinds),
      dice: random.integer(0, 1_000),
    })),
    ...Array.from({ length: transfers }, () => ({
      at: at(),
      do: 'transfer' as const,
      place: random.integer(1, 5),
    })),
  ];
}

/** In a third of the seeds members join, again and again: most need a snapshot. */
function makeNewcomers(random: Random, { seed, chaosMs }: Shape): Decision[] {
  if (random.next() >= oddsOf(seed).newcomers) return [];
  return Array.from({ length: random.integer(3, 8) }, () => ({
    at: random.integer(1_000, chaosMs),
    do: 'change' as const,
    kind: random.pick(['add', 'grow', 'remove'] as const),
    dice: random.integer(0, 1_000),
  }));
}

/** A rolling deploy of newer code, which may be rolled back once. */
function makeVersions(random: Random, { seed, chaosMs }: Shape): Decision[] {
  if (random.next() >= oddsOf(seed).versions) return [];
  const deploy = (code: CodeVersion): Decision => ({
    at: random.integer(2_000, chaosMs),
    do: 'deploy',
    code,
    spreadMs: random.pick([0, 2_000, 15_000]),
    places: null,
    downMs: 0,
  });
  return [deploy(nextCode), ...(random.next() < 0.4 ? [deploy(firstCode)] : [])];
}

/** A group may lose the alarm that its repair depends on. */
function makeDroppedAlarms(random: Random, { seed, chaosMs }: Shape): Decision[] {
  return Array.from({ length: random.pick(oddsOf(seed).droppedAlarms) }, () => ({
    at: random.integer(0, chaosMs),
    do: 'dropAlarm' as const,
    place: randomTarget(random),
  }));
}

/** Some slots run a protocol that the others cannot understand, until all of them run it. */
function makeIncompatibleDeploy(random: Random, { seed, chaosMs }: Shape): Decision[] {
  if (random.next() >= oddsOf(seed).farCode) return [];
  const slots = Array.from({ length: slotsMax }, (_, at) => at + 1).filter(
    () => random.next() < 0.4,
  );
  const at = random.integer(1_000, chaosMs);
  const spreadMs = random.pick([0, 2_000]);
  return [{ at, do: 'deploy', code: incompatibleCode, spreadMs, places: slots, downMs: 0 }];
}

/**
 * One slot restarts with older code, and receives entries written under newer rules in the
 * meantime.
 */
function makeRollback(random: Random, { seed, chaosMs }: Shape): Decision[] {
  if (random.next() >= oddsOf(seed).rollback) return [];
  const at = random.integer(1_000, Math.floor(chaosMs / 2));
  const slots = [random.integer(1, 3)];
  const all = { do: 'deploy', code: nextCode, spreadMs: 0, places: null, downMs: 0 } as const;
  const downMs = random.pick([1_000, 4_000]);
  const back = { do: 'deploy', code: firstCode, spreadMs: 0, places: slots, downMs } as const;
  return [
    { at, ...all },
    { at: at + random.pick([500, 2_000]), ...back },
  ];
}

/**
 * A follower moves to another machine without its old instance knowing. At the same time, the
 * leader is partitioned from every member except that instance.
 */
function makeSupersededFollowers(random: Random, { seed, chaosMs }: Shape): Decision[] {
  if (random.next() >= oddsOf(seed).leftBehind) return [];
  return Array.from({ length: random.integer(1, 8) }, () => {
    const at = random.integer(1_000, chaosMs);
    const forMs = random.pick([1_000, 3_000]);
    return [
      { at, forMs, do: 'supersede' as const, place: random.integer(1, 3) },
      { at, forMs, do: 'isolate' as const, place: 'leader' as const, fromClients: false },
    ];
  }).flat();
}

function makeQuorumLoss(random: Random, { seed, chaosMs }: Shape): Decision[] {
  if (random.next() >= oddsOf(seed).lostQuorum) return [];
  const at = random.integer(2_000, chaosMs);
  return [
    {
      at,
      do: 'loseQuorum',
      dice: random.integer(0, 1_000),
      comesBack: random.next() < 0.6,
      askedAfterMs: random.pick([0, 1_000, 5_000]),
    },
  ];
}

/** Faults that lose data are rare, and hit at most one slot in a seed. */
function makeStorageLosses(random: Random, { seed, chaosMs }: Shape): Decision[] {
  const { wiped, restored } = oddsOf(seed);
  const dice = random.next();
  const slot = random.integer(1, 3);
  const at = random.integer(1_000, chaosMs);
  if (dice < wiped) return [{ at, do: 'wipe', place: slot }];
  if (dice >= wiped + restored) return [];
  const backup = random.integer(500, at);
  return [
    { at: backup, do: 'backup', place: slot },
    { at, do: 'restore', place: slot },
  ];
}
