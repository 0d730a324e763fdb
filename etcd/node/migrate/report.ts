/** The output of `quorate migrate`: a status that a terminal shows in one line, notes, and the result. */
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import type { Status } from './migration.ts';

/** A terminal's line is rewritten. A log gets a new line, and only if something has changed. */
const intervalMs = { terminal: 200, log: 1_000 };

export class Report {
  private readonly isJson: boolean;
  private readonly isTerminal: boolean;
  private lastPrinted: {
    readonly phase: string;
    readonly line: string;
    readonly atMs: number;
  } | null = null;
  private lastNote = '';

  constructor(isJson: boolean) {
    this.isJson = isJson;
    this.isTerminal = process.stdout.isTTY === true && !isJson;
  }

  status(status: Status): void {
    const { lastPrinted, isTerminal } = this;
    const line = this.isJson ? JSON.stringify(status) : textOf(status);
    const waitMs = isTerminal ? intervalMs.terminal : intervalMs.log;
    if (
      lastPrinted?.phase === status.phase &&
      (lastPrinted.line === line || steadyMs() - lastPrinted.atMs < waitMs)
    )
      return;
    this.lastPrinted = { phase: status.phase, line, atMs: steadyMs() };
    this.lastNote = '';
    process.stdout.write(isTerminal ? `\r\x1b[K${line}` : `${line}\n`);
  }

  /** A note that repeats the last one is left out. */
  note(message: string): void {
    if (message === this.lastNote) return;
    this.lastNote = message;
    this.clear();
    console.error(message);
  }

  result(data: object, text: string): void {
    this.clear();
    console.log(this.isJson ? JSON.stringify(data) : text);
  }

  failure(data: object, text: string): void {
    if (this.isJson) this.result(data, text);
    this.note(text);
  }

  clear(): void {
    if (this.isTerminal && this.lastPrinted) process.stdout.write('\r\x1b[K');
    this.lastPrinted = null;
  }
}

function textOf(status: Status): string {
  switch (status.phase) {
    case 'downloading':
      return `downloading a snapshot: ${(status.bytes / 1024 / 1024).toFixed(1)} MiB`;
    case 'copying':
      return `copying the snapshot: ${status.percent}%`;
    case 'following':
      return `following at revision ${status.revision}, lag ${status.lag} ${status.lag === 1 ? 'revision' : 'revisions'}`;
    case 'comparing':
      return `comparing all keys at revision ${status.revision}`;
  }
}
