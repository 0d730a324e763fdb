/** The shortcuts of the page that is shown, and the choice of colours. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { allShortcuts } from './core/keyboard.ts';
import { token } from './core/service.ts';
import { type Theme, theme } from './core/theme.ts';
import { Choice } from './shared/choice.tsx';
import { Dialog } from './shared/dialog.tsx';
import { signOut } from './sign-in.tsx';

export const isHelpOpen = signal(false);

const themes: readonly (readonly [Theme, string])[] = [
  ['system', 'System'],
  ['light', 'Light'],
  ['dark', 'Dark'],
];
const shown: Readonly<Record<string, string>> = { Escape: 'Esc', ArrowDown: '↓', ArrowUp: '↑' };

export function HelpButton(): JSX.Element {
  return (
    <button
      type="button"
      class="plain help-button"
      aria-label="Shortcuts and theme"
      title="Shortcuts and theme (?)"
      onClick={() => (isHelpOpen.value = true)}
    >
      ?
    </button>
  );
}

export function Help(): JSX.Element {
  return (
    <Dialog title="Keyboard shortcuts" onClose={() => (isHelpOpen.value = false)}>
      <dl class="shortcuts">
        {allShortcuts().map(({ key, what }) => (
          <div key={key}>
            <dt>{what}</dt>
            <dd>
              <kbd>{shown[key] ?? key.toUpperCase()}</kbd>
            </dd>
          </div>
        ))}
      </dl>
      <h2>Theme</h2>
      <Choice
        name="Theme"
        options={themes}
        value={theme.value}
        onChange={(next) => (theme.value = next)}
      />
      {token.value && (
        <div class="after">
          <button type="button" onClick={signOut}>
            Sign out
          </button>
        </div>
      )}
    </Dialog>
  );
}
