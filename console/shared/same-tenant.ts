/** A tenant's pages address it by name, and the name can pass to another tenant while a page is open. */
import { wasReplaced } from '../core/caller.ts';
import { route } from '../core/route.ts';
import { needsSignIn, type RequestError } from '../core/service.ts';
import { notify, notifyError } from './toasts.tsx';

/** Call this just before a write. If it returns false, it has told the user that nothing was written. */
export async function isSameTenant(tenant = route.peek().tenant): Promise<boolean> {
  if (tenant === null || needsSignIn.peek()) return true;
  try {
    if (!(await wasReplaced(tenant))) return true;
    const text = `Nothing was written, because ${tenant} has been restored or replaced since this page was loaded. Check its current state, and try again.`;
    notify({ text, isError: true });
  } catch (error) {
    // Such a tenant refuses writes too, but an operator must be able to change its settings.
    if (/^(no-leader|timeout|tenant-suspended)$/.test((error as RequestError).code)) return true;
    notifyError(error, 'Nothing was written');
  }
  return false;
}
