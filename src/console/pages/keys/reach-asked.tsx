/** A token or a user may reach several parts of a tenant. The page shows one of them. */
import type { JSX } from 'preact';
import type { KeyRange } from '../../core/caller.ts';
import { shownRange } from './reach.ts';

interface ReachAskedProps {
  readonly ranges: readonly KeyRange[];
  readonly onChosen: (range: KeyRange) => void;
}

export function ReachAsked({ ranges, onChosen }: ReachAskedProps): JSX.Element {
  return (
    <main class="page sign-in">
      <h1>Choose a key range</h1>
      <p class="lead">You have access to several key ranges. The console shows one at a time.</p>
      <div class="after">
        {ranges.map((range) => (
          <button
            type="button"
            class="mono"
            key={shownRange(range)}
            onClick={() => onChosen(range)}
          >
            <bdi>{shownRange(range)}</bdi>
          </button>
        ))}
      </div>
    </main>
  );
}
