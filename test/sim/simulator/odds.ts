/**
 * The probabilities of rare events. A harsh seed combines several of them, which is where bugs
 * remained after tens of thousands of normal seeds found hardly any (README.md).
 *
 * A seed's number determines whether it is harsh, so the number is enough to reproduce a run.
 */
import type { Shape } from './plan.ts';

/** Each number is a share of the seeds. Each list is sampled uniformly. */
export interface Odds {
  readonly sizes: readonly Shape['size'][];
  readonly keptEntries: readonly number[];
  /** The core runs with its default limits. */
  readonly usualLimits: number;
  readonly smallTurns: number;
  readonly continents: number;
  readonly rowsAhead: number;
  readonly outgrownSnapshots: number;
  readonly preferredPlaces: number;
  readonly clocksSetBack: number;
  readonly cloudflareClock: number;
  readonly readLeases: number;
  /** The number of membership changes in a seed. */
  readonly changes: readonly number[];
  readonly newcomers: number;
  readonly versions: number;
  readonly droppedAlarms: readonly number[];
  readonly farCode: number;
  readonly rollback: number;
  readonly leftBehind: number;
  readonly lostQuorum: number;
  readonly wiped: number;
  readonly restored: number;
  readonly locks: readonly number[];
  readonly watcher: number;
  /** Some members stay down when the quorum is repaired. */
  readonly staysDown: number;
  readonly alarmsLost: number;
  readonly brokenLink: number;
  readonly slowLink: number;
  /** Commits, starts or round trips are slow among the other faults. */
  readonly slowdowns: number;
  /** They are slow at the end, and the group has to keep serving. */
  readonly slowProgress: number;
  /** One sync stalls at the end, and then the leader fails. */
  readonly stalledSync: number;
  /** Some storages refuse writes for hours at the end. */
  readonly longRefusal: number;
  /** Some disks are full for hours at the end. */
  readonly fullDisks: number;
}

const usual: Odds = {
  sizes: [1, 3, 3, 3, 3, 5],
  keptEntries: [2, 4, 16, 64, 2_048],
  usualLimits: 0.4,
  smallTurns: 1 / 4,
  continents: 0.15,
  rowsAhead: 1 / 4,
  outgrownSnapshots: 1 / 4,
  preferredPlaces: 1 / 3,
  clocksSetBack: 1 / 4,
  cloudflareClock: 1 / 8,
  readLeases: 1 / 3,
  changes: [0, 0, 4, 8, 16],
  newcomers: 1 / 3,
  versions: 0.25,
  droppedAlarms: [0, 0, 1, 4],
  farCode: 0.1,
  rollback: 0.12,
  leftBehind: 0.4,
  lostQuorum: 0.06,
  wiped: 0.15,
  restored: 0.1,
  locks: [0, 0, 28],
  watcher: 1 / 4,
  staysDown: 0.7,
  alarmsLost: 0.25,
  brokenLink: 1 / 3,
  slowLink: 1 / 6,
  slowdowns: 1 / 3,
  slowProgress: 1 / 3,
  stalledSync: 1 / 3,
  longRefusal: 1 / 4,
  fullDisks: 1 / 4,
};

const harsh: Odds = {
  sizes: [1, 3, 3, 3, 5, 5],
  keptEntries: [2, 4, 4, 16, 64],
  usualLimits: 0.1,
  smallTurns: 1 / 2,
  continents: 0.5,
  rowsAhead: 1 / 2,
  outgrownSnapshots: 1 / 2,
  preferredPlaces: 2 / 3,
  clocksSetBack: 1 / 2,
  cloudflareClock: 1 / 8,
  readLeases: 1 / 3,
  changes: [4, 8, 8, 16, 16],
  newcomers: 2 / 3,
  versions: 0.5,
  droppedAlarms: [1, 4, 4, 8],
  farCode: 0.25,
  rollback: 0.3,
  leftBehind: 0.8,
  lostQuorum: 0.25,
  wiped: 0.4,
  restored: 0.2,
  locks: [0, 28, 28],
  watcher: 3 / 4,
  staysDown: 1,
  alarmsLost: 0.5,
  brokenLink: 2 / 3,
  slowLink: 1 / 4,
  slowdowns: 1 / 3,
  slowProgress: 1 / 2,
  stalledSync: 1 / 2,
  longRefusal: 1 / 2,
  fullDisks: 1 / 2,
};

/** Seeds from here on are harsh. */
export const firstHarshSeed = 1_000_000_000_000;

export function oddsOf(seed: number): Odds {
  return seed < firstHarshSeed ? usual : harsh;
}
