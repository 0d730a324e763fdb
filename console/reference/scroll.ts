/** Scrolls to the start of a link's target, and back to the reader's position after Back or Forward. */
import { useLayoutEffect } from 'preact/hooks';
import { route } from '../core/route.ts';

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
    for (const [at, scroller] of scrollers().entries()) scroller.scrollTop = saved?.[at] ?? 0;
    if (!saved && current.path) document.getElementById(current.path)?.scrollIntoView();
    const save = () =>
      offsets.set(
        entry,
        scrollers().map(({ scrollTop }) => scrollTop),
      );
    addEventListener('scroll', save, true);
    return () => removeEventListener('scroll', save, true);
  }, [current, isShown]);
}
