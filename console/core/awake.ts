/**
 * A hidden page must not keep a tenant awake, so polling and watches run only while `isAwake` is
 * true.
 */
import { signal } from '@preact/signals';

const hiddenMaxMs = 60_000;

export const isAwake = signal(true);

let timer: ReturnType<typeof setTimeout> | undefined;

addEventListener('visibilitychange', () => {
  clearTimeout(timer);
  if (!document.hidden) isAwake.value = true;
  else
    timer = setTimeout(() => {
      isAwake.value = false;
    }, hiddenMaxMs);
});
