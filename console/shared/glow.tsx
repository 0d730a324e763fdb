import type { JSX } from 'preact';

const glowMs = 2_500;

/**
 * Briefly highlights a change that happens while the page is open. `at` is the time of the change.
 */
export function Glow({ at }: { readonly at: number | undefined }): JSX.Element | null {
  return at && Date.now() - at < glowMs ? <i class="glow" key={at} /> : null;
}
