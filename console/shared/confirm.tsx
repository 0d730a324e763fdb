/** The dialog that every destructive action shows before it runs. */

import { computed, signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { V1 } from '../../src/common/responses/v1.ts';
import { hrefOf, route } from '../core/route.ts';
import { baseOf, call } from '../core/service.ts';
import { Dialog } from './dialog.tsx';

export interface Confirmation {
  /** The title and the button: "Delete 120 keys". */
  readonly action: string;
  /** The consequences, in a sentence or two. */
  readonly detail: string;
  /** A tenant's name, which the user must type first. */
  readonly nameToType?: string | undefined;
}

type Pending = Confirmation & { readonly resolve: (isConfirmed: boolean) => void };

const pending = signal<Pending | null>(null);

// A confirmation belongs to what was selected when it opened, so navigating cancels it.
computed(() => hrefOf({ ...route.value, options: {} })).subscribe(() => {
  pending.peek()?.resolve(false);
  pending.value = null;
});

export function confirmAction(confirmation: Confirmation): Promise<boolean> {
  pending.peek()?.resolve(false);
  return new Promise((resolve) => {
    pending.value = { ...confirmation, resolve };
  });
}

/** The tenant's name if it is labeled `production`, or if that cannot be determined. */
export async function productionName(tenant: string): Promise<string | undefined> {
  const url = `${baseOf(tenant)}/v1/me?production=1`;
  const me = await call<V1['me']>(url).catch(() => null);
  return me && !me.production ? undefined : tenant;
}

export function Confirm(): JSX.Element | null {
  return pending.value && <ConfirmDialog key={pending.value} {...pending.value} />;
}

function ConfirmDialog({ action, detail, nameToType = '', resolve }: Pending): JSX.Element {
  const [text, setText] = useState('');
  const close = (isConfirmed: boolean) => {
    pending.value = null;
    resolve(isConfirmed);
  };
  return (
    <Dialog title={`${action}?`} onClose={() => close(false)}>
      <form
        class="confirm"
        onSubmit={(event) => {
          event.preventDefault();
          if (text === nameToType) close(true);
        }}
      >
        <p class="lead">{detail}</p>
        {nameToType && (
          <>
            <p class="lead">
              Type <b>{nameToType}</b> to confirm.
            </p>
            <input
              class="mono"
              aria-label="Tenant name"
              autocomplete="off"
              spellcheck={false}
              value={text}
              onInput={(event) => setText(event.currentTarget.value.trim())}
            />
          </>
        )}
        <div class="after">
          {/* Cancel comes first, so that it gets the focus and a repeated Enter deletes nothing. */}
          <button type="button" onClick={() => close(false)}>
            Cancel
          </button>
          <button type="submit" class="is-bad" disabled={text !== nameToType}>
            {action}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

interface ConfirmButtonProps extends Confirmation {
  readonly label: string;
  readonly onConfirm: () => unknown;
}

export function ConfirmButton({
  label,
  onConfirm,
  ...confirmation
}: ConfirmButtonProps): JSX.Element {
  const run = async () => {
    if (await confirmAction(confirmation)) onConfirm();
  };
  return (
    <button type="button" class="is-bad" onClick={() => void run()}>
      {label}
    </button>
  );
}
