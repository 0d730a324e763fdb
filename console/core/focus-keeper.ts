/** Keeps the keyboard's place on the page when the focused element is removed. */

/** For the body and for each dialog: its last focused element, then that element's ancestors. */
const trails = new WeakMap<Element, readonly EventTarget[]>();

const layerOf = ({ target }: Event): Element =>
  (target as Element).closest?.('dialog') ?? document.body;

export function focusContainer(element: HTMLElement | null): void {
  if (!element) return;
  if (element.tabIndex < 0) element.tabIndex = -1;
  element.focus({ preventScroll: true });
}

function restoreFocus(): void {
  if (document.activeElement !== document.body) return;
  const trail = trails.get([...document.querySelectorAll('dialog[open]')].at(-1) ?? document.body);
  if (!trail) return;
  const nearest = trail.find(
    (element): element is HTMLElement =>
      element instanceof HTMLElement &&
      element.checkVisibility() &&
      element.matches('main, main *, aside, aside *, dialog *') &&
      !element.matches(':disabled'),
  );
  focusContainer(nearest ?? document.querySelector('main'));
}

export function keepFocus(): void {
  addEventListener('focusin', (event) => trails.set(layerOf(event), event.composedPath()));
  // A click on plain text also leaves the focus on the body, but on purpose.
  addEventListener('pointerdown', (event) => trails.delete(layerOf(event)));
  new MutationObserver(restoreFocus).observe(document.body, { childList: true, subtree: true });
}
