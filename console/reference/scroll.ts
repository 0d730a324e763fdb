/** Scrolls to the start of a link's target, and back to the reader's position after Back or Forward. */
import { useLayoutEffect } from 'preact/hooks';
import { focusContainer } from '../core/focus-keeper.ts';
import { hrefOf, route } from '../core/route.ts';

/** The scroll offsets of each entry in the browser's history, by the ID in its state. */
const offsets = new Map<number, readonly number[]>();

/** On a phone, the sidebar and the page scroll together. Elsewhere, the page scrolls by itself. */
const scrollers = () => [...document.querySelectorAll('.ref-split, .ref-split > .page')];

/** `isShown` is false while the page is loading, or the sign-in form hides it. */
export function useScrollPosition(isShown: boolean): void {
  const current = route.value;
  useLayoutEffect(() => {
    if (!isShown) return;
    const entry: number = history.state?.entry ?? Math.random();
    history.replaceState({ entry }, '');
    const saved = offsets.get(entry);
    const scrollTo = (wanted?: readonly number[]) => {
      for (const [at, scroller] of scrollers().entries()) scroller.scrollTop = wanted?.[at] ?? 0;
      const section = wanted ? null : document.getElementById(current.path);
      section?.scrollIntoView();
      // The page follows the whole sidebar in the tab order.
      focusContainer(section ?? document.querySelector('main'));
    };
    scrollTo(saved);
    // A link to the current address is no navigation, but it should still lead to its target.
    const revisit = (event: MouseEvent) => {
      if ((event.target as Element).closest('a')?.getAttribute('href') !== hrefOf(current)) return;
      event.preventDefault();
      // On a phone, the search results close first.
      requestAnimationFrame(() => scrollTo());
    };
    const save = () =>
      offsets.set(
        entry,
        scrollers().map(({ scrollTop }) => scrollTop),
      );
    const controller = new AbortController();
    addEventListener('scroll', save, { capture: true, signal: controller.signal });
    addEventListener('click', revisit, { signal: controller.signal });
    return () => controller.abort();
  }, [current, isShown]);
}
