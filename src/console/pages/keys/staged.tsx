/** Changes that wait for others, to be made together. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { many } from '../../shared/text.ts';
import type { Wish } from './steps.ts';
import type { Store } from './store.ts';
import { task } from './view.ts';

interface StagedWish {
  readonly tenant: string;
  readonly wish: Wish;
}

const staged = signal<readonly StagedWish[]>([]);

export function stage({ tenant }: Store, wish: Wish): void {
  staged.value = [...without(tenant, [wish]), { tenant, wish }];
}

export const hasStaged = ({ tenant }: Store): boolean =>
  staged.value.some((one) => one.tenant === tenant);

addEventListener('beforeunload', (event) => {
  if (staged.peek().length > 0) event.preventDefault();
});

/** They are made, or given up. */
export function unstage({ tenant }: Store, wishes: readonly Wish[]): void {
  staged.value = without(tenant, wishes);
}

const without = (tenant: string, wishes: readonly Wish[]): StagedWish[] => {
  const names = new Set(wishes.map(({ name }) => name));
  return staged.peek().filter((one) => one.tenant !== tenant || !names.has(one.wish.name));
};

export function Staged({ store }: { readonly store: Store }): JSX.Element | null {
  const wishes = staged.value.flatMap((one) => (one.tenant === store.tenant ? [one.wish] : []));
  if (wishes.length === 0) return null;
  const look = () => {
    const done = `${many(wishes.length, 'change')} saved`;
    task.value = { kind: 'plan', plan: { title: 'Pending transaction', done, wishes } };
  };
  return (
    <div class="staged">
      <span>{many(wishes.length, 'change')} in the transaction, not saved yet.</span>
      <button type="button" class="framed" onClick={look}>
        Review and save
      </button>
    </div>
  );
}
