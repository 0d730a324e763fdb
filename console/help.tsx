/** The dialog that lists the current page's shortcuts, and the header's help and theme buttons. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { allShortcuts, modifierName } from './core/keyboard.ts';
import { toggleTheme } from './core/theme.ts';
import { Dialog } from './shared/dialog.tsx';

export const isHelpOpen = signal(false);

const keyLabels: Readonly<Record<string, string>> = {
  Escape: 'Esc',
  ArrowDown: '↓',
  ArrowUp: '↑',
  'mod+k': `${modifierName} K`,
};

export function ThemeButton(): JSX.Element {
  const label = 'Switch between the light and dark theme';
  return (
    <button type="button" class="plain" aria-label={label} title={label} onClick={toggleTheme}>
      <svg class="icon" width="16" height="16" aria-hidden="true">
        <circle cx="8" cy="8" r="6" />
        <path d="M8 2a6 6 0 0 1 0 12z" fill="currentColor" />
      </svg>
    </button>
  );
}

export function HelpButton(): JSX.Element {
  return (
    <button
      type="button"
      class="plain help-button"
      aria-label="Keyboard shortcuts"
      title="Keyboard shortcuts (?)"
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
        {allShortcuts().map(({ key, description }) => (
          <div key={key}>
            <dt>{description}</dt>
            <dd>
              <kbd>{keyLabels[key] ?? key.toUpperCase()}</kbd>
            </dd>
          </div>
        ))}
      </dl>
    </Dialog>
  );
}
