/** A text that nobody can see again. It stays until its user says so. */
import type { JSX } from 'preact';
import { tell } from './notes.tsx';
import './secret.css';

interface SecretProps {
  /** "This token opens acme." */
  readonly what: string;
  readonly text: string;
  readonly onDone: () => void;
}

export function Secret({ what, text, onDone }: SecretProps): JSX.Element {
  // Only pages from https and from this machine may write to the clipboard.
  const copy = () => navigator.clipboard.writeText(text).then(() => tell({ text: 'Copied.' }));
  return (
    <section class="secret" aria-label="Shown once">
      <p>{what} Copy it now, because it will not be shown again.</p>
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
