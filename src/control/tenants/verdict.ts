/**
 * Decides what happens to a request whose group is closed (src/control/tenants/README.md#finding-a-group).
 *
 * See src/control/tenants/README.md#terms for the terms successor, origin and closed.
 */

/** A name, or an ID that leads to the tenants with its origin (by-id.ts). */
export type Requested = { readonly name: string } | { readonly id: string };

/** How a request selects its tenant. A token's `id` leads to its successors, but a `fixed` ID does not. */
export type Selector = Requested | 'id' | 'fixed';

/**
 * The group that the selector leads to now. `same` is a group that is closed only for a replacement. For a name,
 * only a tenant with the same origin is a `successor`.
 */
export type Found = 'same' | 'successor' | 'unrelated' | 'none' | 'unknown';

/** A repeated request must be authorized again. With `unavailable`, the client is told to retry. */
export type Verdict = 'repeat' | 'gone' | 'unavailable';

interface Outcome {
  /** The request certainly had no effect, and the router still has it. */
  readonly isRepeatable: boolean;
  /** The request may have arrived while the closed group had the name, as a waiting lock has. */
  readonly wasAdmitted: boolean;
}

export function decide(selector: Selector, found: Found, outcome: Outcome): Verdict {
  if (found === 'same' || found === 'unknown') return 'unavailable';
  if (found === 'none' || selector === 'fixed') return 'gone';
  if (found === 'unrelated' && selector === 'id') return 'gone';
  const mayMove = found === 'successor' || !outcome.wasAdmitted;
  return mayMove && outcome.isRepeatable ? 'repeat' : 'unavailable';
}
