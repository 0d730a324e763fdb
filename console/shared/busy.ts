/** Keeps an impatient user from starting an action twice. */
import { useRef, useState } from 'preact/hooks';

type Run = (action: () => Promise<unknown>) => void;

/** Returns whether an action is running, and a function that starts one unless another is running. */
export function useBusy(): readonly [isBusy: boolean, run: Run] {
  const [isBusy, setBusy] = useState(false);
  // The next event can arrive before the component has rendered again.
  const isRunning = useRef(false);
  const set = (value: boolean) => {
    isRunning.current = value;
    setBusy(value);
  };
  const run: Run = (action) => {
    if (isRunning.current) return;
    set(true);
    void action().finally(() => set(false));
  };
  return [isBusy, run];
}

// The first click of a double click may have put another button under the pointer, such as the one
// that confirms a deletion. Plain buttons only browse, so they can be clicked in quick succession.
addEventListener(
  'click',
  (event) => {
    const { detail: clicks, target } = event;
    if (clicks < 2 || !(target instanceof Element && target.closest('button:not(.plain)'))) return;
    event.preventDefault();
    event.stopPropagation();
  },
  { capture: true },
);
