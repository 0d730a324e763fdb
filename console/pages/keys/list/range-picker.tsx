/**
 * Lets the user choose a key range. A token or user may have access to several, and the page shows
 * one at a time.
 */
import type { JSX } from 'preact';
import type { KeyRange } from '../../../core/caller.ts';
import { displayRange } from '../state/key-scope.ts';

interface RangePickerProps {
  readonly ranges: readonly KeyRange[];
  readonly onChosen: (range: KeyRange) => void;
}

export function RangePicker({ ranges, onChosen }: RangePickerProps): JSX.Element {
  return (
    <main class="page sign-in">
      <h1>Choose a key range</h1>
      <p class="lead">You have access to several key ranges. The console shows one at a time.</p>
      <div class="after">
        {ranges.map((range) => (
          <button
            type="button"
            class="mono"
            key={displayRange(range)}
            onClick={() => onChosen(range)}
          >
            <bdi>{displayRange(range)}</bdi>
          </button>
        ))}
      </div>
    </main>
  );
}
