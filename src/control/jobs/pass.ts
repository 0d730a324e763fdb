/**
 * A pass over all tenants, for jobs that need several steps to get through them. The job stores the cursor
 * in its state, and its next step continues there. On Cloudflare, small tenants run side by side (width.ts).
 */
import { reasonOf } from '../../backup/files.ts';
import type { ControlContext } from '../registry.ts';
import { hasTime } from './budget.ts';
import { type Seat, Width } from './width.ts';

export interface Cursor<Task> {
  /** The position of the last tenant that the pass has reached, or '' at its start. */
  readonly after: string;
  /** Tasks that an earlier step has left unfinished. They come first. */
  readonly paused: readonly Task[];
  /** How many tasks may run at once. With 0, the next step does not exceed the pass's `concurrency`. */
  readonly width?: number | undefined;
}

export interface PassItem<Task> {
  readonly position: string;
  /** Without a task, the pass only moves past the position. */
  readonly task?: Task | undefined;
  /** The tenant's size at its last report. */
  readonly bytes?: number | undefined;
}

export type TaskResult<Task> = 'done' | { readonly paused: Task } | { readonly error: string };

export interface Pass<Task> {
  /** The number of tasks that run at once. */
  readonly concurrency: number;
  /** More tasks may run as long as they are small, and finish within this time. */
  readonly quickMs?: number;
  /** The tenants after a position, in an order that is the same in every step. */
  itemsAfter(position: string): AsyncIterable<PassItem<Task>> | Iterable<PassItem<Task>>;
  /**
   * An exception ends the step, and the next one starts from the same cursor. A task whose seat `isCrowded` should throw
   * instead of recording a failure. The next step then begins with that task, and at the pass's `concurrency`.
   */
  run(task: Task, seat: Seat): Promise<TaskResult<Task>>;
}

export interface PassProgress<Task> extends Cursor<Task> {
  /** Every tenant has been reached, and no task is paused. */
  readonly isFinished: boolean;
  /** The errors of this step's tasks. */
  readonly errors: readonly string[];
}

/** Runs tasks until the step's time is over, and waits for those that it has started. */
export async function continuePass<Task>(
  context: ControlContext,
  cursor: Cursor<Task>,
  pass: Pass<Task>,
): Promise<PassProgress<Task>> {
  const waiting = [...cursor.paused];
  const paused: Task[] = [];
  const errors: string[] = [];
  let { after } = cursor;
  let isAtEnd = false;
  /** `before` is the position from which a pass reaches the task again. A paused task has none. */
  type Item = { task: Task; bytes?: number | undefined; before?: string };
  async function* tasks(): AsyncGenerator<Item, undefined> {
    while (waiting.length > 0) yield { task: waiting.shift() as Task };
    for await (const { position, task, bytes } of pass.itemsAfter(after)) {
      const before = after;
      after = position;
      if (task !== undefined) yield { task, bytes, before };
      else if (!hasTime(context)) return undefined;
    }
    isAtEnd = true;
    return undefined;
  }
  const width = new Width(context, pass, cursor.width);
  const thrown: unknown[] = [];
  /** The positions to repeat, by the order in which their tasks began. */
  const repeats: string[] = [];
  const queue = tasks();
  for (let index = 0; (await width.hasRoom()) && repeats.length === 0; index += 1) {
    const { value: item } = await queue.next().catch((error) => {
      if (width.isExceeded) repeats[index] = after;
      else thrown.push(error);
      return { value: undefined };
    });
    if (item === undefined) break;
    const { task, bytes, before } = item;
    width.start({ bytes, isRepeatable: before !== undefined }, async (seat) => {
      try {
        const result = await pass.run(task, seat);
        if (result === 'done') return 'done';
        if ('paused' in result) paused.push(result.paused);
        else errors.push(result.error);
        return 'unfinished';
      } catch (error) {
        if (!seat.isCrowded || before === undefined) thrown.push(error);
        else {
          if (repeats.length === 0)
            console.error(`continuing with fewer tenants at once, after: ${reasonOf(error)}`);
          repeats[index] = before;
        }
        return 'thrown';
      }
    });
  }
  const next = await width.finish(() => repeats.length > 0);
  if (thrown.length > 0) throw thrown[0];
  const [repeat] = Object.values(repeats);
  const unfinished = [...waiting, ...paused];
  const isFinished = isAtEnd && unfinished.length === 0 && repeat === undefined;
  return { after: repeat ?? after, width: next, paused: unfinished, errors, isFinished };
}
