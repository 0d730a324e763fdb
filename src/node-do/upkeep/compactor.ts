/**
 * Background work on the tables: deletes rows that a compaction has dropped or that a snapshot has replaced,
 * and converts a store in the old layout to packed rows (kv/legacy/conversion.ts). Each step is a bounded transaction
 * in an event of its own, so that no turn gets longer. After a restart the work continues.
 */
import type { ConversionError } from '../../common/reports/conversion.ts';
import type { Component } from '../component.ts';
import type { LocalMember } from '../local-member.ts';
import { inPages } from '../pages.ts';
import type { Platform } from '../platform.ts';
import { writeRefusal } from '../write-refusals.ts';

const rowsPerStep = 1_000;
/** A commit costs more than the deletion of many small versions. */
const smallRowsPerStep = 4_000;
/** A larger database may have large values, whose pages are freed one by one. */
const smallDatabaseBytes = 256 * 1_024 * 1_024;
/** Dropping a table of this size takes about a second. Every object of the free plan is smaller. */
const droppedBytesMax = 1_024 * 1_024 * 1_024;

const failures: Readonly<Record<ConversionError, string>> = {
  NoSpace: 'the database has no room for the copy; compact the history or delete keys',
  WritesRefused: 'the storage is rejecting writes',
  StepFailed: 'a conversion step failed',
  CopyMismatch: 'the copy differs from the old rows',
};

export class Compactor implements Component {
  readonly writes = true;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private running = false;
  private isInConversionStep = false;

  constructor(platform: Platform, member: LocalMember) {
    this.platform = platform;
    this.member = member;
  }

  get isBusy(): boolean {
    return this.running;
  }

  /** Starts the steps if there is work. */
  afterTurn(): void {
    if (this.running || !this.isPending) return;
    this.running = true;
    inPages(this.platform, this.steps(), () => !this.member.isStopped)
      .finally(() => {
        this.running = false;
      })
      .then(() => this.member.runEmptyTurn())
      .catch(() => {});
  }

  private get isPending(): boolean {
    const { machine, refusal } = this.member;
    if (refusal === 'DiskFull') return false;
    return machine.compactionPending() || machine.clearPending() || this.canConvert;
  }

  private get canConvert(): boolean {
    const { machine } = this.member;
    return !machine.isPacked && machine.canConvert(this.platform.wallTime());
  }

  private *steps(): Generator<void, void> {
    while (this.isPending) {
      yield;
      try {
        this.platform.transaction(() => this.step());
      } catch (error) {
        if (this.isInConversionStep) this.noteFailure(error);
        // The state machine in memory may be ahead of its rows.
        this.platform.abort(`compaction: ${String(error)}`);
        return;
      }
      this.isInConversionStep = false;
    }
  }

  /** A turn may have begun an entry since `isPending` was checked, so each condition is checked again. */
  private step(): void {
    const { platform } = this;
    const { machine } = this.member;
    if (machine.clearPending())
      machine.clearStep(rowsPerStep, platform.databaseBytes() <= droppedBytesMax);
    else if (machine.compactionPending()) {
      const isSmall = platform.databaseBytes() <= smallDatabaseBytes;
      machine.compactStep(isSmall ? smallRowsPerStep : rowsPerStep, platform.databaseBytes);
      machine.saveProgress();
    } else if (this.canConvert) this.convertStep();
  }

  /**
   * When the database is full, the platform rolls back and restarts the object, so the error cannot be stored.
   * Without this note, the member would repeat the step after each restart, and never serve.
   */
  private noteFailure(error: unknown): void {
    const refusal = writeRefusal(error);
    // The copy is kept, and continues when the storage takes writes again.
    if (refusal === 'WritesRefused') return;
    this.platform.failedConversions.set(this.name, refusal ?? 'StepFailed');
  }

  private get name(): string {
    return `${this.platform.tenant}/${this.platform.slot}`;
  }

  /** Logs how the conversion begins and ends. */
  private convertStep(): void {
    const { machine } = this.member;
    const { platform } = this;
    const { failedConversions } = platform;
    const failure = failedConversions.get(this.name);
    this.isInConversionStep = true;
    if (failure) machine.suspendConversion(failure, platform.wallTime());
    else {
      if (!machine.isConverting) platform.log('converting its store to packed rows');
      machine.convertStep(platform.wallTime());
    }
    failedConversions.delete(this.name);
    const status = machine.conversionStatus;
    if (!status) this.platform.log('converted its store to packed rows');
    else if (status.error)
      this.platform.log(
        `conversion to packed rows postponed, and the old rows stay in use: ${failures[status.error]}`,
      );
  }
}
