/**
 * Physical compaction: deletes rows that a compaction has dropped or that an installed snapshot has
 * replaced, and copies versions into packed rows if the operator wants these. It works in limited
 * steps. Each step is a transaction in an event of its own, so that no turn gets longer. If a life
 * ends meanwhile, the next one continues.
 */
import type { Group } from '../group.ts';
import { inPages } from '../pages.ts';
import type { Part } from '../part.ts';
import type { Platform } from '../platform.ts';

const rowsPerStep = 1_000;
/** A commit costs more than the deletion of many small versions. */
const smallRowsPerStep = 4_000;
/** A larger database may have large values, whose pages are freed one by one. */
const smallDatabaseBytes = 256 * 1_024 * 1_024;

export class Compactor implements Part {
  readonly writes = true;
  private readonly platform: Platform;
  private readonly group: Group;
  private running = false;

  constructor(platform: Platform, group: Group) {
    this.platform = platform;
    this.group = group;
  }

  get isBusy(): boolean {
    return this.running;
  }

  /** Begins if there is something to delete. */
  afterTurn(): void {
    if (this.running || !this.isPending) return;
    this.running = true;
    inPages(this.platform, this.steps(), () => !this.group.isOver)
      .finally(() => {
        this.running = false;
      })
      .then(() => this.group.rest())
      // A turn that threw has ended this life and said why.
      .catch(() => {});
  }

  private get isPending(): boolean {
    const { machine } = this.group;
    return machine.compactionPending() || machine.clearPending() || this.packs;
  }

  /** What has begun goes on, whatever the settings say. */
  private get packs(): boolean {
    const { machine } = this.group;
    return machine.canPack && (machine.isPacking || this.platform.settings.packedRows);
  }

  private *steps(): Generator<void, void> {
    while (this.isPending) {
      yield;
      try {
        this.platform.transaction(() => this.step());
      } catch (error) {
        // The state machine in memory may be ahead of its rows.
        this.platform.abort(`compaction: ${String(error)}`);
        return;
      }
      this.group.counters.commits += 1;
    }
  }

  /** A turn may have begun an entry since `isPending` was asked. Then only `clearStep` may run. */
  private step(): void {
    const { machine } = this.group;
    if (machine.clearPending()) machine.clearStep(rowsPerStep);
    else if (machine.compactionPending()) {
      const isSmall = this.platform.databaseBytes() <= smallDatabaseBytes;
      machine.compactStep(isSmall ? smallRowsPerStep : rowsPerStep);
      machine.saveProgress();
    } else if (this.packs) this.packStep();
  }

  private packStep(): void {
    const { machine } = this.group;
    if (!machine.isPacking) this.platform.log?.('copies its keys into packed rows');
    machine.packStep();
    if (machine.savesLate) this.platform.log?.('has its keys in packed rows');
  }
}
