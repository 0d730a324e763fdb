/** Shows the progress of a long transfer on stderr. */
import { steadyMs } from '../../../src/common/runtime/clock.ts';

/** A terminal gets one line that is rewritten. A log gets a new line each time. */
const intervalMs = { terminal: 200, log: 5_000 };

export class ProgressLine {
  private readonly isTerminal = process.stderr.isTTY === true;
  private step: string | null = null;
  private shownAtMs = 0;

  show(step: string, doneBytes: number, totalBytes?: number): void {
    const nowMs = steadyMs();
    const waitMs = this.isTerminal ? intervalMs.terminal : intervalMs.log;
    const isDone = doneBytes === totalBytes;
    if (step === this.step && nowMs - this.shownAtMs < waitMs && !isDone) return;
    this.shownAtMs = nowMs;
    const amount = totalBytes
      ? `${Math.floor((100 * doneBytes) / totalBytes)}%`
      : sizeOf(doneBytes);
    const bar = this.isTerminal && totalBytes ? ` ${barOf(doneBytes / totalBytes)}` : '';
    this.announce(step, `${step}: ${amount}${bar}`);
  }

  /** Shows a step at once, for example one whose progress cannot be measured. */
  announce(step: string, line = step): void {
    this.step = step;
    process.stderr.write(this.isTerminal ? `\r\x1b[K${line}` : `${line}\n`);
  }

  /** Passes the chunks through, and shows how many bytes they contain. */
  async *counting(step: string, chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    let bytes = 0;
    for await (const chunk of chunks) {
      bytes += chunk.length;
      this.show(step, bytes);
      yield chunk;
    }
  }

  /** Call this before printing anything else. */
  clear(): void {
    if (this.isTerminal && this.step !== null) process.stderr.write('\r\x1b[K');
    this.step = null;
  }
}

const barWidth = 20;
const barOf = (share: number) =>
  `[${'#'.repeat(Math.floor(Math.min(1, share) * barWidth)).padEnd(barWidth, '-')}]`;

export function sizeOf(bytes: number): string {
  return `${(bytes / 1024 / 1024).toFixed(1)} MiB`;
}
