/** A tenant's pages address it by name, and the name can pass to another tenant while a page is open. */
import { wasReplaced } from '../core/caller.ts';
import { route } from '../core/route.ts';
import { needsSignIn, type RequestError } from '../core/service.ts';
import { notify, notifyError } from './toasts.tsx';

/** Call this just before an action. If it returns false, it has shown `refusal` and the reason. */
export async function isSameTenant(
  tenant = route.peek().tenant,
  refusal = 'Nothing was written',
): Promise<boolean> {
  if (tenant === null || needsSignIn.peek()) return true;
  try {
    if (!(await wasReplaced(tenant))) return true;
    const text = `${refusal}, because ${tenant} has been restored or replaced since this page was loaded. Check its current state, and try again.`;
    notify({ text, isError: true });
  } catch (error) {
    // Such a tenant refuses writes too, but an operator must be able to change its settings.
    if (/^(no-leader|timeout|tenant-suspended)$/.test((error as RequestError).code)) return true;
    notifyError(error, refusal);
  }
  return false;
}
