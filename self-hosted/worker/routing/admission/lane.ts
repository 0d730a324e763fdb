/**
 * A lane limits how much work a router has in progress on one node, by the load of that node and of its own. The work
 * is counted in seats. A seat admits one request, or several small ones (self-hosted/worker/routing/README.md).
 */
import { type LoadReport, nodeLoad } from '../../../common/node-load.ts';
import { isSilent } from '../../../common/nodes.ts';

/** The limit while neither node is busy, unless more than half of the seats are taken. */
const idleLimit = 64;
/** Below this load, the limit doubles in each window. */
const idleLoad = 0.25;
const [shrinkMax, growMax] = [0.5, 1.2];
/** With less growth, a slow link would not regain its seats after a flood. */
const swampedGrowth = 1.1;
/** A node that has stopped responding may be down, and its tenants need requests to elect new leaders. */
const reportValidMs = 2_000;

export class Lane {
  /** The number of seats that are taken. */
  seats = 0;
  limit: number;
  /** This limit follows the load too, but `holdBack` does not lower it. */
  usualLimit = idleLimit;
  /** Whether a request has finished in time since the last `holdBack`. */
  hasServed = false;
  /** The gate sets this when a request that waited for this lane runs out of time. */
  lateAtMs = Number.NEGATIVE_INFINITY;
  /** When the load of either node last exceeded its target in two windows in a row. One may be a pause. */
  loadedAtMs = Number.NEGATIVE_INFINITY;
  private wasLoaded = false;
  private readonly node: number;
  private usedReport: LoadReport | undefined;

  constructor(node: number, isSwamped = false) {
    this.node = node;
    this.limit = isSwamped ? 1 : idleLimit;
  }

  /**
   * Lowers the limit to the seats that are in use, or to slightly more if a request has finished in time. The gate calls
   * this while the nodes are so overloaded ("swamped") that their load reports arrive seconds late.
   */
  holdBack(): void {
    const most = this.hasServed ? swampedGrowth * this.seats + 1 : Math.max(1, this.seats);
    this.limit = Math.min(this.limit, most);
    this.hasServed = false;
  }

  get isRestricted(): boolean {
    return this.limit < idleLimit;
  }

  /** Called after each window. Returns the higher load of the two nodes. */
  adjust(nowMs: number): number {
    const { load: own, reports } = nodeLoad();
    const report = reports.get(this.node);
    const isValid = report && nowMs - report.atMs < reportValidMs && !isSilent(this.node);
    const reported = isValid ? report.load : 0;
    // A report may lower the limit only once.
    const load = Math.max(own, report === this.usedReport ? Math.min(1, reported) : reported);
    this.usedReport = report;
    if (load > 1 && this.wasLoaded) this.loadedAtMs = nowMs;
    this.wasLoaded = Math.max(own, reported) > 1;
    const factor =
      load < idleLoad ? 2 : Math.max(shrinkMax, Math.min(growMax, 1 / Math.sqrt(load)));
    const scale = (limit: number) => {
      // Seats that are not in use have not caused the load.
      const scaled = factor * (load > 1 ? Math.min(limit, this.seats) : limit);
      return Math.max(1, Math.min(scaled, Math.max(idleLimit, 2 * this.seats)));
    };
    this.limit = scale(this.limit);
    this.usualLimit = scale(this.usualLimit);
    return Math.max(own, reported);
  }
}
