/** The time labels below the revision timeline. */
import { clockTime } from '../../../shared/text.ts';

/** Pixels for the label at the left end, for "now" at the right end, and between labels. */
const firstWidth = 120;
const nowWidth = 32;
const gap = 48;
const charWidth = 7;

/**
 * Returns time labels for some revisions, spaced so that they do not overlap. `x` maps a revision
 * to pixels.
 */
export function ticksOf(
  entries: readonly { readonly revision: number; readonly timeMs: number | null }[],
  x: (revision: number) => number,
  width: number,
): { left: number; label: string }[] {
  const ticks: { left: number; label: string }[] = [];
  let free = firstWidth;
  for (const { revision, timeMs } of entries) {
    const left = x(revision);
    if (timeMs === null || left < free) continue;
    const label = clockTime(timeMs);
    if (label === ticks.at(-1)?.label) continue;
    const right = left + label.length * charWidth;
    if (right > width - nowWidth) break;
    ticks.push({ left, label });
    free = right + gap;
  }
  return ticks;
}
