/** The UI state of the Keys page that is not part of its URL. */
import { signal } from '@preact/signals';
import { navigate, route, view } from '../../../core/route.ts';
import { count } from '../../../shared/text.ts';

export type Order = 'tree' | 'names' | 'latest';

export const order = signal<Order>('tree');
export const query = signal('');
/** Whether a past revision lists only the keys that have changed. */
export const onlyChanged = signal(false);
/** The folders that the user has expanded or collapsed. */
export const toggled = signal<ReadonlyMap<string, boolean>>(new Map());

/**
 * A task that temporarily replaces the selected key in the detail pane. Its component holds its plan,
 * so a plan and any late response end with the task.
 */
export type Task =
  | { readonly kind: 'new' | 'staged' }
  | { readonly kind: 'transfer' | 'delete'; readonly path: string };

export const task = signal<Task | null>(null);

export function closeTask(): void {
  task.value = null;
}

view.subscribe(closeTask);

export interface RevisionRange {
  /** The displayed revision, or null for the current state. */
  readonly at: number | null;
  /** The revision that `at` is compared with, or null for the current state. */
  readonly to: number | null;
}

export function revisionRange(): RevisionRange {
  const { at, to } = route.value.options;
  const [from, until] = [Number(at) || null, Number(to) || null];
  return { at: from, to: from !== null && until !== null && until > from ? until : null };
}

/** Returns the phrase that follows "3 keys changed". `to` is null for the current revision. */
export const periodOf = (at: number, to: number | null): string =>
  to === null ? `since revision ${count(at)}` : `by revision ${count(to)}`;

export function goTo({ at, to }: RevisionRange, path = route.peek().path): void {
  const options = {
    ...(at !== null && { at: String(at) }),
    ...(at !== null && to !== null && to > at && { to: String(to) }),
  };
  navigate({ path, options }, path === route.peek().path ? 'replace' : 'push');
}

export function select(path: string, how: 'push' | 'replace' = 'push'): void {
  closeTask();
  navigate({ path }, how);
}

export function toggle(path: string, isOpen: boolean): void {
  toggled.value = new Map(toggled.peek()).set(path, isOpen);
}

/** Expands the parent folders of a key. */
export function reveal(path: string): void {
  const next = new Map(toggled.peek());
  for (
    let end = path.indexOf('/');
    end >= 0 && end < path.length - 1;
    end = path.indexOf('/', end + 1)
  )
    next.set(path.slice(0, end + 1), true);
  toggled.value = next;
}
