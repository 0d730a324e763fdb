/**
 * Parses durations, timestamps and revisions as people and common tools write them. The API and the
 * CLI share it. Input that is ambiguous (01/02/2026, CST, 1M) or names a date that does not exist is
 * rejected, never guessed. A timestamp without a zone is in UTC.
 */

export type PointInTime =
  | { readonly revision: number }
  /** `isDay` is set if the input had no time of day. `timeMs` is then the start of that day. */
  | { readonly timeMs: number; readonly isDay?: true };

export const dayMs = 86_400_000;
const units: readonly (readonly [RegExp, number])[] = [
  [/^(ms|msecs?|milliseconds?)$/i, 1],
  [/^(s|secs?|seconds?)$/i, 1e3],
  // Many tools read a capital M as a month.
  [/^(m|[mM]in(ute)?s?)$/, 6e4],
  [/^(h|hrs?|hours?)$/i, 36e5],
  [/^(d|days?)$/i, dayMs],
  [/^(w|weeks?)$/i, 7 * dayMs],
];
const lengthMax = 100;

/** Milliseconds of `30s`, `1.5h`, `1h30m` or `2 days`. NaN if the text is not a duration. */
export function durationMs(text: string): number {
  if (text.length > lengthMax) return Number.NaN;
  const parts = [...text.matchAll(/(\d{1,16}(?:\.\d+)?) ?([a-z]+) ?/giy)];
  if (text === '' || parts.map(([whole]) => whole).join('') !== text) return Number.NaN;
  const unitMs = (name = '') => units.find(([form]) => form.test(name))?.[1] ?? Number.NaN;
  return Math.round(parts.reduce((sum, [, count, unit]) => sum + Number(count) * unitMs(unit), 0));
}

/** Returns null if the text is neither a revision nor a time. A bare number is a revision. */
export function parsePointInTime(given: string, nowMs: number): PointInTime | null {
  if (given.length > lengthMax) return null;
  const text = given.trim().replace(/\s+/g, ' ');
  if (/^\d+$/.test(text)) {
    const revision = Number(text);
    return revision >= 1 && Number.isSafeInteger(revision) ? { revision } : null;
  }
  const time = relativeTime(text, nowMs) ?? absoluteTime(text);
  return time !== null && time.timeMs >= 0 ? time : null;
}

/** The inclusive end of a range: a date stands for the last millisecond of that day. */
export function endOfRange(point: PointInTime): PointInTime {
  return 'timeMs' in point && point.isDay ? { timeMs: point.timeMs + dayMs - 1 } : point;
}

type Time = Extract<PointInTime, { timeMs: number }>;

function relativeTime(text: string, nowMs: number): Time | null {
  const word = text.toLowerCase();
  const todayMs = nowMs - (nowMs % dayMs);
  if (word === 'now') return { timeMs: nowMs };
  if (word === 'today') return { timeMs: todayMs, isDay: true };
  if (word === 'yesterday') return { timeMs: todayMs - dayMs, isDay: true };
  const ageMs = durationMs(text.replace(/^(now ?)?- ?| ago$/i, ''));
  return Number.isNaN(ageMs) ? null : { timeMs: nowMs - ageMs };
}

const months =
  'january february march april may june july august september october november december'.split(
    ' ',
  );

const weekday = '(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? )?';
const year = String.raw`(?<year>\d{4})`;
const monthName = '(?<month>[a-z]{3,9})';
const day = String.raw`(?<day>\d\d?)`;
const fraction = String.raw`(?:[.,](?<fraction>\d{1,9}))?`;
const clock = String.raw`(?<hour>\d\d?):(?<minute>\d\d)(?::(?<second>\d\d)${fraction})?(?: ?(?<half>[ap])m)?`;
const compactClock = String.raw`(?<hour>\d\d)(?:(?<minute>\d\d)(?:(?<second>\d\d)${fraction})?)?`;
// An unencoded plus sign in a query arrives as a space. Go and JavaScript add the zone's name.
const zone = String.raw`(?: ?(?:Z|UTC|GMT)| ?(?:UTC|GMT)?(?<offset>[+-]\d\d(?::?\d\d)?| \d\d:?\d\d)(?: [a-z]{3,5}| \([^)]+\))?)?`;
const isoDate = String.raw`${year}[-/](?<month>\d\d?)[-/]${day}`;

const forms = [
  // ISO 8601 and RFC 3339, also as SQL databases and Go print them.
  `${isoDate}[T ]${clock}${zone}`,
  `${isoDate}T${compactClock}${zone}`,
  String.raw`${year}(?<month>\d\d)(?<day>\d\d)T${compactClock}${zone}`,
  // Without a time of day, an unsigned number after the date is not an offset.
  String.raw`${isoDate}(?! \d)${zone}`,
  // HTTP and email headers.
  `${weekday}${day} ${monthName} ${year}(?:,? ${clock}${zone})?`,
  // JavaScript's Date, and US English.
  `${weekday}${monthName} ${day},? ${year}(?:,? ${clock}${zone})?`,
  // The date command, and git log.
  `${weekday}${monthName} ${day} ${clock}${zone} ${year}`,
  `${weekday}${monthName} ${day} ${clock} ${year}${zone}`,
].map((form) => new RegExp(`^${form}$`, 'i'));

function absoluteTime(text: string): Time | null {
  if (/^@\d{1,11}(\.\d+)?$/.test(text)) return { timeMs: Math.round(Number(text.slice(1)) * 1e3) };
  const fields = forms.map((form) => form.exec(text)?.groups).find(Boolean);
  if (!fields) return null;
  const { year, month = '', day = '', hour, minute = '00', second = '00', fraction = '' } = fields;
  const monthNumber =
    Number(month) || months.findIndex((name) => name.startsWith(month.toLowerCase())) + 1;
  const two = (value: string | number) => String(value).padStart(2, '0');
  const hours = hoursOf(Number(hour ?? 0), fields.half);
  const local = `${year}-${two(monthNumber)}-${two(day)}T${two(hours)}:${minute}:${second}`;
  const localMs = Date.parse(`${local}Z`);
  // Date.parse reads February 30 as March 2.
  if (Number.isNaN(localMs) || !new Date(localMs).toISOString().startsWith(local)) return null;
  const timeMs = localMs + Number(fraction.slice(0, 3).padEnd(3, '0')) - offsetMs(fields.offset);
  if (Number.isNaN(timeMs)) return null;
  return hour === undefined ? { timeMs, isDay: true } : { timeMs };
}

/** `half` is the first letter of AM or PM. Returns NaN for an hour such as 13 PM. */
function hoursOf(hour: number, half: string | undefined): number {
  if (half === undefined) return hour;
  if (hour < 1 || hour > 12) return Number.NaN;
  return (hour % 12) + (half.toLowerCase() === 'p' ? 12 : 0);
}

/** Returns NaN for an offset that no time zone has. */
function offsetMs(offset = '+00'): number {
  const [, sign, hours, minutes = 0] = /^(.)(\d\d):?(\d\d)?$/.exec(offset) ?? [];
  if (Number(hours) > 14 || Number(minutes) > 59) return Number.NaN;
  return (sign === '-' ? -1 : 1) * (Number(hours) * 36e5 + Number(minutes) * 6e4);
}
