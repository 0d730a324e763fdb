/** Links to the first and the next page of a list whose cursor is in the URL. */
import type { JSX } from 'preact';
import { hrefOf, route } from '../core/route.ts';

interface PageLinksProps {
  /** What the list has, such as "leases". */
  readonly items: string;
  readonly nextCursor: string | null | undefined;
}

export function PageLinks({ items, nextCursor }: PageLinksProps): JSX.Element {
  const { cursor, ...filters } = route.value.options;
  const toPage = (page: Record<string, string>) =>
    hrefOf({ ...route.value, options: { ...filters, ...page } });
  return (
    <nav class="after" aria-label={`Pages of ${items}`}>
      {cursor && (
        <a class="link" href={toPage({})}>
          First page
        </a>
      )}
      {nextCursor && (
        <a class="link" href={toPage({ cursor: nextCursor })}>
          Next page
        </a>
      )}
    </nav>
  );
}
