/** A small time series chart. This module contains uPlot, so it is loaded on demand. */
import type { JSX } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import UPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import { theme } from '../../core/theme.ts';
import { useSize } from '../../shared/virtual-list.tsx';
import { gapsOf, type Plot, timeLabel } from './series.ts';

const height = 132;
const darkScheme = matchMedia('(prefers-color-scheme: dark)');

export function Chart({ plot }: { readonly plot: Plot }): JSX.Element {
  const [ref, width] = useSize<HTMLDivElement>();
  const [hovered, setHovered] = useState<number | null>(null);
  const [isDark, setDark] = useState(darkScheme.matches);
  const chart = useRef<UPlot | null>(null);
  const latest = useRef(plot);
  latest.current = plot;
  const { title, times, lines, format, unit, summary } = plot;
  const data = (): UPlot.AlignedData => [times, ...lines.map(({ values }) => values)];
  useEffect(() => {
    const update = () => setDark(darkScheme.matches);
    darkScheme.addEventListener('change', update);
    return () => darkScheme.removeEventListener('change', update);
  }, []);
  useEffect(() => {
    if (!ref.current || width === 0) return;
    const options = optionsOf(() => latest.current, ref.current, setHovered);
    const created = new UPlot({ ...options, width, height }, data(), ref.current);
    chart.current = created;
    return () => created.destroy();
  }, [width, isDark, theme.value]);
  useEffect(() => chart.current?.setData(data()), [plot]);

  const last = times.length - 1;
  const moveTo = (index: number | null) => {
    const left = index === null ? -10 : (chart.current?.valToPos(times[index] ?? 0, 'x') ?? 0);
    chart.current?.setCursor({ left, top: 10 });
    setHovered(index);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const from = hovered ?? last;
    const next = { ArrowLeft: from - 1, ArrowRight: from + 1, Home: 0, End: last }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    moveTo(Math.min(last, Math.max(0, next)));
  };
  const readout = (index: number) => {
    const values = lines.flatMap(({ name, values }) => {
      const value = values[index] ?? null;
      return value === null ? [] : [`${lines.length > 1 ? `${name} ` : ''}${format(value)}`];
    });
    const emptyText = plot.isKnown[index] ? 'no requests' : 'no data';
    return `${timeLabel(times[index] ?? 0, unit)}: ${values.join(', ') || emptyText}`;
  };
  return (
    <>
      <p class="chart-readout number">
        {hovered === null ? summary : readout(hovered)}
        {lines.length > 1 && hovered === null && (
          <span class="chart-legend">
            {lines.map(({ name, color }) => (
              <span key={name}>
                <i style={{ background: `var(${color})` }} /> {name}
              </span>
            ))}
          </span>
        )}
      </p>
      <div
        ref={ref}
        class="chart"
        role="slider"
        tabIndex={0}
        aria-label={`${title} by ${unit}`}
        aria-valuemin={0}
        aria-valuemax={last}
        aria-valuenow={hovered ?? last}
        aria-valuetext={readout(hovered ?? last)}
        onKeyDown={onKeyDown}
        onBlur={() => moveTo(null)}
      />
    </>
  );
}

/** A canvas understands neither variables nor `light-dark()`, so the browser resolves them first. */
function resolved(element: HTMLElement, variable: string): string {
  element.style.color = `var(${variable})`;
  return getComputedStyle(element).color;
}

function optionsOf(
  plot: () => Plot,
  element: HTMLElement,
  onPoint: (index: number | null) => void,
): Omit<UPlot.Options, 'width' | 'height'> {
  const { lines, unit, step, shape, format, isBytes } = plot();
  const [soft, rule] = [resolved(element, '--soft'), resolved(element, '--rule')];
  const faint = resolved(element, '--faint');
  const font = `10px ${getComputedStyle(element).fontFamily}`;
  const axis = { stroke: soft, font, ticks: { show: false } };
  const tickStep = step * (unit === 'day' ? 7 : plot().times.length > 15 ? 15 : 5);
  return {
    legend: { show: false },
    padding: [8, 14, 0, 0],
    cursor: { y: false, drag: { x: false, y: false }, points: { show: false } },
    scales: {
      x: { time: false, range: (_, from, to) => [from - step / 2, to + step / 2] },
      y: { range: (_, __, max) => [0, roundUp(max ?? 0, isBytes)] },
    },
    axes: [
      {
        ...axis,
        size: 22,
        gap: 4,
        grid: { show: false },
        splits: () => plot().times.filter((time) => time % tickStep === 0),
        values: (_, ticks) => ticks.map((time) => timeLabel(time, unit)),
      },
      {
        ...axis,
        size: 54,
        gap: 4,
        grid: { stroke: rule, width: 1 },
        splits: (_, __, ___, max) => [0, max / 2, max],
        values: (_, ticks) => ticks.map((tick) => (plot().formatTick ?? format)(tick)),
      },
    ],
    series: [
      {},
      ...lines.map(({ color }): UPlot.Series => {
        const stroke = resolved(element, color);
        if (shape === 'bars') {
          const paths = UPlot.paths.bars?.({ size: [0.72, 14] });
          return { fill: stroke, width: 0, points: { show: false }, ...(paths && { paths }) };
        }
        // A value between two gaps has no line, so it needs a point.
        const filter: UPlot.Series.Points.Filter = ({ data }, series) => {
          const values = [...(data[series] ?? [])];
          const isGap = (index: number) => (values[index] ?? null) === null;
          return [...values.keys()].filter((at) => !isGap(at) && isGap(at - 1) && isGap(at + 1));
        };
        return { stroke, width: 1.5, points: { show: true, size: 5, fill: stroke, filter } };
      }),
    ],
    hooks: {
      setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)],
      drawClear: [(chart) => hatchGaps(chart, plot(), faint)],
    },
  };
}

/** The top of the axis: a round number whose half is round too. */
function roundUp(max: number, isBytes = false): number {
  if (isBytes) return 2 ** Math.ceil(Math.log2(Math.max(2, max)));
  const power = 10 ** Math.floor(Math.log10(Math.max(1, max)));
  const steps = power === 1 ? [2, 4, 6, 8, 10] : [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10];
  return power * (steps.find((step) => step * power >= max) ?? 10);
}

/** Without this, a period without data would look like a period without requests. */
function hatchGaps(chart: UPlot, { times, step, isKnown }: Plot, color: string): void {
  const { ctx, bbox } = chart;
  const x = (time: number) => chart.valToPos(time, 'x', true);
  ctx.save();
  ctx.beginPath();
  for (const [first, last] of gapsOf(isKnown)) {
    const left = x((times[first] ?? 0) - step / 2);
    ctx.rect(left, bbox.top, x((times[last] ?? 0) + step / 2) - left, bbox.height);
  }
  ctx.clip();
  ctx.beginPath();
  for (let at = bbox.left - bbox.height; at < bbox.left + bbox.width; at += 7 * devicePixelRatio) {
    ctx.moveTo(at, bbox.top + bbox.height);
    ctx.lineTo(at + bbox.height, bbox.top);
  }
  ctx.globalAlpha = 0.55;
  ctx.strokeStyle = color;
  ctx.lineWidth = devicePixelRatio;
  ctx.stroke();
  ctx.restore();
}
