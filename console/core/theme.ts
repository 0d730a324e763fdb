/** The light or dark theme, which follows the system unless the user overrides it. */
import { effect, signal } from '@preact/signals';

type Theme = 'system' | 'light' | 'dark';

const themeStorageKey = 'quorate-theme';

export const theme = signal<Theme>(
  (localStorage.getItem(themeStorageKey) as Theme | null) ?? 'system',
);

/** Switching back to the system's theme follows the system again. */
export function toggleTheme(): void {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const isSystem = theme.value === 'system' || theme.value === system;
  theme.value = isSystem ? (system === 'dark' ? 'light' : 'dark') : 'system';
}

effect(() => {
  const { value } = theme;
  // The colours in base.css follow the color-scheme.
  document.documentElement.style.colorScheme = value === 'system' ? '' : value;
  if (value === 'system') localStorage.removeItem(themeStorageKey);
  else localStorage.setItem(themeStorageKey, value);
});
