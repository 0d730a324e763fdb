/** The Quorate logo. */
import type { JSX } from 'preact';

export function Logo(): JSX.Element {
  return (
    <svg width="18" height="18" viewBox="0 0 18 18" aria-hidden="true">
      <circle cx="9" cy="4" r="3" />
      <circle cx="4" cy="13" r="3" />
      <circle cx="14" cy="13" r="2.2" class="minor" />
    </svg>
  );
}
