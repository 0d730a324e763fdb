/** A form that shows the error of a failed request, and cannot be submitted twice. */

import type { ComponentChildren, JSX } from 'preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import { failureText } from '../core/outcome.ts';
import { useBusy } from './busy.ts';
import './form.css';
import { isSameTenant } from './same-tenant.ts';
import { notify } from './toasts.tsx';

/**
 * Gets the values of all fields by name. The user can close the form while its request is pending. Once
 * `closed` is aborted, the handler must not navigate or close a dialog, because the user has moved on.
 */
export type Submit = (
  fields: Readonly<Record<string, string>>,
  closed: AbortSignal,
) => Promise<void>;

interface FormProps {
  /** The label of the submit button, such as "Create". */
  readonly submitLabel: string;
  readonly onSubmit: Submit;
  readonly onCancel?: () => void;
  readonly cancelLabel?: string;
  readonly children: ComponentChildren;
}

export function Form({
  submitLabel,
  onSubmit,
  onCancel,
  cancelLabel = 'Cancel',
  children,
}: FormProps): JSX.Element {
  const [isBusy, run] = useBusy();
  const [fault, setFault] = useState('');
  const [closed] = useState(() => new AbortController());
  useLayoutEffect(() => () => closed.abort(), []);
  const submit = async (form: HTMLFormElement) => {
    const texts = [...new FormData(form)].map(([name, value]) => [name, String(value)]);
    setFault('');
    try {
      if (await isSameTenant()) await onSubmit(Object.fromEntries(texts), closed.signal);
    } catch (error) {
      if (!closed.signal.aborted) return setFault(failureText(error, 'The request', ''));
      notify({ text: failureText(error, 'The request', `${submitLabel} failed`), isError: true });
    }
  };
  return (
    <form
      class="form"
      onSubmit={(event) => {
        event.preventDefault();
        run(() => submit(event.currentTarget));
      }}
    >
      {children}
      {fault && (
        <p class="fault" role="alert">
          {fault}
        </p>
      )}
      <div class="after">
        {/* A disabled button would lose the focus. */}
        <button type="submit" class="is-main" aria-disabled={isBusy}>
          {submitLabel}
        </button>
        {onCancel && (
          <button type="button" onClick={onCancel}>
            {cancelLabel}
          </button>
        )}
      </div>
    </form>
  );
}

interface FieldProps {
  readonly name: string;
  readonly hint?: string;
  /** One input, select or text area. */
  readonly children: ComponentChildren;
}

export function Field({ name, hint, children }: FieldProps): JSX.Element {
  return (
    <div class="form-field">
      {/* biome-ignore lint/a11y/noLabelWithoutControl: it is among the children */}
      <label>
        <span>{name}</span>
        {children}
      </label>
      {hint && <small class="soft">{hint}</small>}
    </div>
  );
}
