/** A sparkline of a rate over the last few minutes, with its latest value. */
import type { JSX } from 'preact';

const width = 44;
const height = 16;
const pointsMin = 2;
const latestCount = 3;

interface SparklineProps {
  readonly label: string;
  /** The rates per second, with the latest last. */
  readonly values: readonly number[];
}

export function Sparkline({ label, values }: SparklineProps): JSX.Element {
  const most = Math.max(1, ...values);
  const step = width / (Math.max(pointsMin, values.length) - 1);
  const points = values.map(
    (value, index) =>
      `${(index * step).toFixed(1)},${(height - 1 - (value / most) * 14).toFixed(1)}`,
  );
  const latest = values.slice(-latestCount);
  const rate = latest.reduce((sum, value) => sum + value, 0) / Math.max(1, latest.length);
  return (
    <span class="members-spark number">
      <svg width={width} height={height} aria-hidden="true">
        <polyline points={points.join(' ')} />
      </svg>
      <span class={rate < 0.05 ? 'soft' : undefined}>
        {rate < 0.05 ? 0 : rate < 10 ? rate.toFixed(1) : Math.round(rate).toLocaleString('en')}
        <span class="is-narrow"> {label}</span>/s
      </span>
    </span>
  );
}
