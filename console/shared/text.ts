/** Formats numbers, sizes and times for display. */

const grouped = new Intl.NumberFormat('en');

export const count = (value: number): string => grouped.format(value);

/** Returns a count with its noun, such as "1 key" or "1,200 keys". */
export const pluralize = (value: number, singular: string, plural = `${singular}s`): string =>
  `${count(value)} ${value === 1 ? singular : plural}`;

const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

export function size(bytes: number): string {
  const step = bytes < 1024 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(bytes) / 10));
  const value = bytes / 1024 ** step;
  const rounded = step > 0 && value < 10 ? value.toFixed(1).replace('.0', '') : Math.round(value);
  return `${rounded} ${units[step]}`;
}

const spans = [
  [86_400, 'd'],
  [3_600, 'h'],
  [60, 'min'],
  [1, 's'],
] as const;

/** Formats a duration in its largest unit, such as "3 min". */
export function formatDuration(seconds: number): string {
  const [length, unit] = spans.find(([unitSeconds]) => seconds >= unitSeconds) ?? [1, 's'];
  return `${Math.floor(seconds / length)} ${unit}`;
}

/** Formats a remaining duration, rounded to the nearest unit. */
export function formatRemaining(seconds: number): string {
  const [length] = spans.find(([unitSeconds]) => seconds >= unitSeconds) ?? [1];
  return formatDuration(Math.round(seconds / length) * length);
}

export const ago = (ms: number): string => formatDuration(Math.max(1, (Date.now() - ms) / 1000));

/**
 * Formats a time as `21 Dec, 10:04:31` in the reader's time zone. The year is included unless it is
 * the current one.
 */
export function formatTimestamp(ms: number): string {
  const date = new Date(ms);
  const isThisYear = date.getFullYear() === new Date().getFullYear();
  return date.toLocaleString('en-GB', {
    day: 'numeric',
    month: 'short',
    ...(!isThisYear && { year: 'numeric' }),
    hour: '2-digit',
    minute: '2-digit',
    second: '2-digit',
  });
}

/** `10:04:31` today, and `21 Dec, 10:04` on other days. */
export function clockTime(ms: number): string {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? date.toLocaleTimeString('en-GB') : formatTimestamp(ms).slice(0, -3);
}
