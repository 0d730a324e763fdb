/** Shows a secret that cannot be retrieved again, until the user dismisses it. */
import type { JSX } from 'preact';
import { notify } from './toasts.tsx';
import './secret.css';

interface SecretProps {
  /** The description, such as "This token grants access to acme." */
  readonly description: string;
  readonly text: string;
  readonly onDone: () => void;
}

export function Secret({ description, text, onDone }: SecretProps): JSX.Element {
  // Only pages served over HTTPS or from localhost can write to the clipboard.
  const copy = () => navigator.clipboard.writeText(text).then(() => notify({ text: 'Copied.' }));
  return (
    <section class="secret" aria-label="Shown once">
      <p>{description} Copy it now, because it will not be shown again.</p>
      <input
        class="mono"
        readonly
        aria-label="Secret"
        value={text}
        onFocus={(event) => event.currentTarget.select()}
      />
      <div class="after">
        {'clipboard' in navigator && (
          <button type="button" class="is-main" onClick={() => void copy()}>
            Copy
          </button>
        )}
        <button type="button" onClick={onDone}>
          Done
        </button>
      </div>
    </section>
  );
}
