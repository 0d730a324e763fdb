/** Turns the minutes and days of an overview into what the charts draw. */
import type { Day, Minute } from '../../live/overview.ts';
import { count, size } from '../../shared/text.ts';

export interface Plot {
  readonly title: string;
  readonly summary: string;
  readonly shape: 'bars' | 'lines';
  readonly unit: 'minute' | 'day';
  /** Milliseconds from one time to the next. */
  readonly step: number;
  readonly times: number[];
  /** For each time, whether there is any data. */
  readonly isKnown: readonly boolean[];
  /** `color` names a CSS variable. */
  readonly lines: readonly { name: string; color: string; values: (number | null)[] }[];
  readonly format: (value: number) => string;
  readonly formatTick?: (value: number) => string;
  readonly isBytes?: boolean;
}

const steps = { minute: 60_000, day: 86_400_000 } as const;
const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumFractionDigits: 1 });

/** Lays the rows out on a regular time axis that ends at `nowMs`. A missing row becomes null. */
function axisOf<Row>(
  unit: Plot['unit'],
  nowMs: number,
  length: number,
  rows: ReadonlyMap<number, Row>,
) {
  const step = steps[unit];
  const last = Math.floor(nowMs / step);
  const times = Array.from({ length }, (_, index) => (last - length + 1 + index) * step);
  const axis = { unit, step, times, isKnown: times.map((time) => rows.has(time)) };
  const valuesOf = (read: (row: Row) => number | null) =>
    times.map((time) => {
      const row = rows.get(time);
      return row === undefined ? null : read(row);
    });
  const bars = (title: string, color: string, read: (row: Row) => number): Plot => {
    const values = valuesOf(read);
    const total = values.reduce<number>((sum, value) => sum + (value ?? 0), 0);
    return {
      ...axis,
      title,
      shape: 'bars',
      summary: `${count(total)} in total`,
      lines: [{ name: title, color, values }],
      format: count,
      formatTick: compact.format,
    };
  };
  return { axis, valuesOf, bars };
}

const latency = (ms: number): string =>
  ms < 1 ? '<1 ms' : ms < 1_000 ? `${ms} ms` : `${Number((ms / 1_000).toFixed(1))} s`;

export function hourPlots(minutes: readonly Minute[], nowMs: number, length = 60): Plot[] {
  const rows = new Map(minutes.map((minute) => [Date.parse(minute.time), minute]));
  const { axis, valuesOf, bars } = axisOf('minute', nowMs, length, rows);
  const medians = valuesOf(({ p50_ms }) => p50_ms);
  const newest = medians.findLast((ms) => ms !== null) ?? null;
  return [
    bars('Requests', '--past', ({ requests }) => requests),
    bars('Errors', '--gone', ({ errors }) => errors),
    {
      ...axis,
      title: 'Latency',
      shape: 'lines',
      format: latency,
      formatTick: (ms) => (ms === 0 ? '0' : latency(ms)),
      summary: newest === null ? 'No requests' : `Latest median ${latency(newest)}`,
      lines: [
        { name: 'p50', color: '--past', values: medians },
        { name: 'p99', color: '--news-line', values: valuesOf(({ p99_ms }) => p99_ms) },
      ],
    },
  ];
}

export function dayPlots(days: readonly Day[], nowMs: number): Plot[] {
  const rows = new Map(days.map((day) => [Date.parse(day.day), day]));
  const { axis, valuesOf, bars } = axisOf('day', nowMs, 30, rows);
  return [
    bars('Requests', '--past', ({ requests }) => requests),
    bars('SQLite rows written', '--past', ({ rows_written }) => rows_written),
    {
      ...axis,
      title: 'Storage',
      shape: 'lines',
      format: size,
      isBytes: true,
      formatTick: (bytes) => (bytes === 0 ? '0' : size(bytes)),
      summary: `Peak ${size(Math.max(0, ...days.map(({ bytes }) => bytes)))}`,
      lines: [{ name: 'Storage', color: '--past', values: valuesOf(({ bytes }) => bytes) }],
    },
  ];
}

/** The first and last index of each run without data. */
export function gapsOf(isKnown: readonly boolean[]): [first: number, last: number][] {
  const gaps: [number, number][] = [];
  for (const [index, known] of isKnown.entries()) {
    if (known) continue;
    const gap = gaps.at(-1);
    if (gap?.[1] === index - 1) gap[1] = index;
    else gaps.push([index, index]);
  }
  return gaps;
}

/** Minutes are in the reader's time zone. Usage is counted by UTC day. */
export const timeLabel = (ms: number, unit: Plot['unit']): string =>
  new Date(ms).toLocaleString(
    'en-GB',
    unit === 'minute'
      ? { hour: '2-digit', minute: '2-digit' }
      : { day: 'numeric', month: 'short', timeZone: 'UTC' },
  );
