/** A one-line notification about what has just happened, with an Undo button where possible. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { isCurrentPage } from '../core/route.ts';
import { recheckTenant } from '../core/service.ts';

export interface Toast {
  readonly text: string;
  readonly isError?: boolean;
  readonly undo?: Undo | undefined;
}

/** Offered only on the page where the action was taken. */
interface Undo {
  readonly tenant: string;
  readonly page: string;
  readonly run: () => void;
}

const shownMs = 6_000;
const undoMs = 12_000;
const currentToast = signal<Toast | null>(null);
let timer: ReturnType<typeof setTimeout> | undefined;

export function notify(toast: Toast | null): void {
  if (toast?.isError) recheckTenant();
  currentToast.value = toast;
  clearTimeout(timer);
  timer = setTimeout(() => (currentToast.value = null), toast?.undo ? undoMs : shownMs);
}

export const notifyError = (error: unknown, summary = 'The request failed'): void =>
  notify({
    text: `${summary}: ${error instanceof Error ? error.message : String(error)}`,
    isError: true,
  });

export function Toasts(): JSX.Element {
  const toast = currentToast.value;
  const undo = toast?.undo;
  const isElsewhere = undo && !isCurrentPage(undo.tenant, undo.page);
  return (
    <div class="notes" role="status">
      {toast && (
        <div class={toast.isError ? 'note is-bad' : 'note'}>
          <span>{isElsewhere ? `${undo.tenant}: ${toast.text}` : toast.text}</span>
          {undo && !isElsewhere && (
            <button
              type="button"
              onClick={() => {
                notify(null);
                undo.run();
              }}
            >
              Undo
            </button>
          )}
        </div>
      )}
    </div>
  );
}
