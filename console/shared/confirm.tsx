/** The dialog that every destructive action shows before it runs. */

import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { replacements } from '../core/caller.ts';
import { currentView, route, view } from '../core/route.ts';
import { baseOf, call, needsSignIn, onSessionEnd } from '../core/service.ts';
import { useBusy } from './busy.ts';
import { Dialog } from './dialog.tsx';
import { isSameTenant } from './same-tenant.ts';

export interface Confirmation {
  /** The title and the button: "Delete 120 keys". */
  readonly action: string;
  /** The consequences, in a sentence or two. */
  readonly detail: string;
  /** The tenant that the action changes. The default is the tenant of the page, if it has one. */
  readonly tenant?: string | null;
  /** When the user must type the tenant's name first. */
  readonly requiresName?: 'always' | 'in-production' | 'never';
  /** A word that the user must type instead, for an action on all tenants. */
  readonly requiresWord?: string | undefined;
}

interface Pending extends Confirmation {
  readonly nameToType: string;
  readonly resolve: (isConfirmed: boolean) => void;
}

const pending = signal<Pending | null>(null);

function cancelPending(): void {
  pending.peek()?.resolve(false);
  pending.value = null;
}

view.subscribe(cancelPending);
replacements.subscribe(cancelPending);
onSessionEnd(cancelPending);

/**
 * A confirmation belongs to the view in which the user started the action, and leaving that view
 * cancels it. An action that sends a request first passes that view as `origin`.
 */
export async function confirmAction(
  confirmation: Confirmation,
  origin = currentView(),
): Promise<boolean> {
  const { tenant = route.peek().tenant, requiresName } = confirmation;
  const isGuarded =
    requiresName === 'always' ||
    (requiresName === 'in-production' && tenant !== null && (await mayBeProduction(tenant)));
  if (origin.aborted || needsSignIn.peek()) return false;
  pending.peek()?.resolve(false);
  const isConfirmed = await new Promise<boolean>((resolve) => {
    const nameToType = confirmation.requiresWord ?? ((isGuarded && tenant) || '');
    pending.value = { ...confirmation, tenant, nameToType, resolve };
  });
  return isConfirmed && isSameTenant();
}

/** Whether the tenant is labeled `production`, or that cannot be determined. */
export async function mayBeProduction(tenant: string): Promise<boolean> {
  const me = await call<V1['me']>(`${baseOf(tenant)}/v1/me?production=1`).catch(() => null);
  return me === null || me.production === true;
}

export function Confirm(): JSX.Element | null {
  return pending.value && <ConfirmDialog key={pending.value} {...pending.value} />;
}

function ConfirmDialog({ action, detail, tenant, nameToType, resolve }: Pending): JSX.Element {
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
        {tenant && (
          <p class="lead">
            Tenant: <b>{tenant}</b>
          </p>
        )}
        <p class="lead">{detail}</p>
        {nameToType && (
          <>
            <p class="lead">
              Type <b>{nameToType}</b> to confirm.
            </p>
            <input
              class="mono"
              aria-label={nameToType === tenant ? 'Tenant name' : 'Confirmation'}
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
  const [isBusy, run] = useBusy();
  const confirm = async () => {
    if (await confirmAction(confirmation)) await onConfirm();
  };
  // A disabled button could not take the focus back from the dialog.
  return (
    <button type="button" class="is-bad" aria-busy={isBusy} onClick={() => run(confirm)}>
      {label}
    </button>
  );
}
