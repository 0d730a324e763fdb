/**
 * Keyboard shortcuts. A page registers its shortcuts while it is mounted, and the help dialog lists
 * them.
 */
import { useLayoutEffect } from 'preact/hooks';

export interface Shortcut {
  /** A `KeyboardEvent.key` value, with letters in lowercase. `mod+k` is Ctrl-K or ⌘K. */
  readonly key: string;
  /** The description in the help dialog. */
  readonly description: string;
  readonly run: () => void;
}

export const searchShortcut: Shortcut = {
  key: '/',
  description: 'Search',
  run: () => document.getElementById('search')?.focus(),
};

export const modifierName = /Mac|iP/.test(navigator.platform) ? '⌘' : 'Ctrl';

const groups = new Set<readonly Shortcut[]>();

export const allShortcuts = (): Shortcut[] => [...groups].flat();

export function useShortcuts(shortcuts: readonly Shortcut[]): void {
  // An ordinary effect runs after the page is painted, and a key pressed before that would be lost.
  useLayoutEffect(() => {
    groups.add(shortcuts);
    return () => {
      groups.delete(shortcuts);
    };
  });
}

const isTyping = ({ target }: KeyboardEvent): boolean =>
  target instanceof HTMLElement &&
  (target.isContentEditable ||
    /^(TEXTAREA|SELECT)$/.test(target.tagName) ||
    (target instanceof HTMLInputElement && !/^(range|checkbox|radio)$/.test(target.type)));

// Enter alone adds a line in a text area. A disabled submit button ignores the click.
addEventListener('keydown', (event) => {
  const { key, metaKey, ctrlKey, target, defaultPrevented, repeat } = event;
  if (defaultPrevented || repeat || key !== 'Enter' || !(metaKey || ctrlKey)) return;
  if (!(target instanceof HTMLElement && target.matches('input, textarea, select'))) return;
  const submit = target.closest('form')?.querySelector<HTMLElement>('[type="submit"]');
  if (!submit) return;
  event.preventDefault();
  submit.click();
});

addEventListener('keydown', (event) => {
  if (event.defaultPrevented || event.altKey || document.querySelector('dialog[open]')) return;
  const hasModifier = event.metaKey || event.ctrlKey;
  if (hasModifier ? event.shiftKey : isTyping(event)) return;
  const pressed = event.key.length === 1 ? event.key.toLowerCase() : event.key;
  const wanted = hasModifier ? `mod+${pressed}` : pressed;
  const found = allShortcuts().find(({ key }) => key === wanted);
  if (!found) return;
  event.preventDefault();
  found.run();
});
