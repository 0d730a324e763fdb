/**
 * A virtualized list. It renders only the visible rows, so 100,000 rows scroll as smoothly as ten.
 */
import type { HTMLAttributes, JSX } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';

interface VirtualListProps<T> {
  readonly items: readonly T[];
  readonly renderRow: (item: T, index: number) => JSX.Element;
  /** The index of the row that is kept in view. */
  readonly selected?: number;
  /** Called with the first and last index of the rows in or near the viewport. */
  readonly onVisibleRange?: (first: number, last: number) => void;
  readonly attributes?: HTMLAttributes<HTMLDivElement>;
}

const overscanRows = 10;

/** Rows are taller on touch screens. This must match `--row` in base.css. */
export const rowHeight = matchMedia('(pointer: coarse)').matches ? 40 : 26;

export function VirtualList<T>({
  items,
  renderRow,
  selected = -1,
  onVisibleRange,
  attributes,
}: VirtualListProps<T>): JSX.Element {
  const [ref, , height] = useSize<HTMLDivElement>();
  const [top, setTop] = useState(0);
  const first = Math.max(0, Math.floor(top / rowHeight) - overscanRows);
  const last = Math.min(items.length, Math.ceil((top + height) / rowHeight) + overscanRows);
  const visible = items.slice(first, last);
  useEffect(() => {
    if (height > 0) onVisibleRange?.(first, last);
  });
  useEffect(() => {
    const box = ref.current;
    if (!box || selected < 0) return;
    const [from, to] = [selected * rowHeight, (selected + 1) * rowHeight];
    if (from < box.scrollTop) box.scrollTop = from;
    else if (to > box.scrollTop + box.clientHeight) box.scrollTop = to - box.clientHeight;
  }, [selected, height]);
  return (
    <div
      class="rows"
      ref={ref}
      onScroll={(event) => setTop(event.currentTarget.scrollTop)}
      {...attributes}
    >
      <div class="rows-all" role="presentation" style={{ height: `${items.length * rowHeight}px` }}>
        <div role="presentation" style={{ transform: `translateY(${first * rowHeight}px)` }}>
          {visible.map((item, index) => renderRow(item, first + index))}
        </div>
      </div>
    </div>
  );
}

/** Tracks an element's width and height. */
export function useSize<T extends HTMLElement>(): [{ current: T | null }, number, number] {
  const ref = useRef<T>(null);
  const [[width, height], set] = useState([0, 0]);
  useLayoutEffect(() => {
    const element = ref.current;
    if (!element) return;
    const measure = () => set([element.clientWidth, element.clientHeight]);
    const observer = new ResizeObserver(measure);
    measure();
    observer.observe(element);
    return () => observer.disconnect();
  }, []);
  return [ref, width, height];
}
