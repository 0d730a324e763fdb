/** Keeps the keyboard's place on the page when the focused element is removed. */

/** The last focused element of the page, then its ancestors. Elements of dialogs do not count. */
let trail: readonly EventTarget[] = [];

export function focusContainer(element: HTMLElement | null): void {
  if (!element) return;
  if (element.tabIndex < 0) element.tabIndex = -1;
  element.focus({ preventScroll: true });
}

function restoreFocus(): void {
  if (document.activeElement !== document.body || trail.length === 0) return;
  const nearest = trail.find(
    (element): element is HTMLElement =>
      element instanceof HTMLElement &&
      element.checkVisibility() &&
      element.matches('main, main *, aside, aside *') &&
      !element.matches(':disabled'),
  );
  focusContainer(nearest ?? document.querySelector('main'));
}

export function keepFocus(): void {
  addEventListener('focusin', (event) => {
    if (!(event.target as Element).closest?.('dialog')) trail = event.composedPath();
  });
  // A click on plain text also leaves the focus on the body, but on purpose.
  addEventListener('pointerdown', ({ target }) => {
    if (!(target as Element).closest?.('dialog')) trail = [];
  });
  new MutationObserver(restoreFocus).observe(document.body, { childList: true, subtree: true });
}
