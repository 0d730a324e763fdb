/** A one-line notification about what has just happened, with an Undo button where possible. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { replacements } from '../core/caller.ts';
import { failureText } from '../core/outcome.ts';
import { route, view } from '../core/route.ts';
import { onSessionEnd, recheckTenant } from '../core/service.ts';

export interface Toast {
  readonly text: string;
  /** An error stays until the user dismisses it. */
  readonly isError?: boolean;
  /** A progress report stays until the next notification. */
  readonly isProgress?: boolean;
  /** The tenant that it is about, which is named if the user has left its `page`. */
  readonly tenant?: string;
  /** The default is the Keys page. */
  readonly page?: string;
  /** Offered only on that page. */
  readonly undo?: (() => void) | undefined;
}

const shownMs = 6_000;
const undoMs = 12_000;
const currentToast = signal<Toast | null>(null);
let timer: ReturnType<typeof setTimeout> | undefined;

export function notify(toast: Toast | null): void {
  if (toast?.isError) recheckTenant();
  currentToast.value = toast;
  clearTimeout(timer);
  if (!toast || toast.isError || toast.isProgress) return;
  timer = setTimeout(() => (currentToast.value = null), toast.undo ? undoMs : shownMs);
}

// A notification can name a key, and its Undo holds the old values.
onSessionEnd(() => notify(null));
replacements.subscribe(() => notify(null));

// An error that names no tenant could be mistaken for one about the next view.
view.subscribe(() => {
  const toast = currentToast.peek();
  if (toast?.isError && toast.tenant === undefined) notify(null);
});

export const notifyError = (error: unknown, summary = 'The request failed'): void =>
  notify({
    text: `${summary}: ${error instanceof Error ? error.message : String(error)}`,
    isError: true,
  });

/** `action` is a verb phrase, such as "revoke the token". */
export const notifyWriteError = (error: unknown, action: string): void =>
  notify({
    text: failureText(error, `The request to ${action}`, `Could not ${action}`),
    isError: true,
  });

export function Toasts(): JSX.Element {
  const toast = currentToast.value;
  const undo = toast?.undo;
  const { tenant, page } = route.value;
  const isElsewhere =
    toast?.tenant !== undefined && (toast.tenant !== tenant || page !== (toast.page ?? 'keys'));
  return (
    <div class="notes" role="status">
      {toast && (
        <div class={toast.isError ? 'note is-bad' : 'note'}>
          <span>{isElsewhere ? `${toast.tenant}: ${toast.text}` : toast.text}</span>
          {undo && !isElsewhere && (
            <button
              type="button"
              onClick={() => {
                notify(null);
                undo();
              }}
            >
              Undo
            </button>
          )}
          {toast.isError && (
            <button type="button" onClick={() => notify(null)}>
              Dismiss
            </button>
          )}
        </div>
      )}
    </div>
  );
}
