/** A modal dialog. Escape and leaving the view close it, and so does a click outside unless its form has been edited. */
import type { ComponentChildren, JSX } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { currentView } from '../core/route.ts';

interface DialogProps {
  readonly title: string;
  readonly onClose: () => void;
  readonly children: ComponentChildren;
}

export function Dialog({ title, onClose, children }: DialogProps): JSX.Element {
  const ref = useRef<HTMLDialogElement>(null);
  const isEdited = useRef(false);
  // A drag that starts inside and ends outside also counts as a click on the backdrop.
  const isPressedOutside = useRef(false);
  // A layout effect opens the dialog in time to receive the next keystroke.
  useLayoutEffect(() => {
    ref.current?.showModal();
    const origin = currentView();
    const close = () => ref.current?.close();
    origin.addEventListener('abort', close);
    return () => origin.removeEventListener('abort', close);
  }, []);
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: Escape closes it, as in every dialog
    <dialog
      ref={ref}
      class="dialog"
      aria-label={title}
      onClose={onClose}
      onInput={({ target }) => {
        isEdited.current ||= target instanceof Element && target.closest('form') !== null;
      }}
      onMouseDown={({ target, detail: clicks }) => {
        isPressedOutside.current = target === ref.current && clicks < 2;
      }}
      onClick={({ target }) => {
        if (target === ref.current && isPressedOutside.current && !isEdited.current) onClose();
      }}
    >
      <div class="dialog-inside">
        <h1>{title}</h1>
        {children}
      </div>
    </dialog>
  );
}
