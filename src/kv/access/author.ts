/**
 * When and by whom a version was written. Both are stored with the version.
 * The time is that of the log entry, which the leader's clock has made. It
 * never goes back, whatever the clocks of successive leaders say.
 *
 * No answer to etcd's API shows them, and no hash covers them: members of older code have none.
 */
import type { Auth } from '../state/auth/auth.ts';
import type { Store } from '../state/store.ts';
import type { Caller } from './permit.ts';

export const operatorName = 'operator';
/** The keys went with their lease. */
export const leaseName = 'lease';

const nameLengthMax = 256;

/**
 * `operator`, `user:…`, `token:…` or `person:…`; empty: the client has shown nothing that counts.
 */
export function authorOf(
  auth: Auth,
  caller: Caller | null,
  nameOfToken: (caller: Extract<Caller, { kind: 'apiToken' }>) => string,
): string {
  switch (caller?.kind) {
    case 'operator':
      return operatorName;
    case 'named':
    case 'user':
      return `user:${caller.name}`;
    case 'apiToken':
      return caller.identity ? `person:${caller.identity.who}` : `token:${nameOfToken(caller)}`;
    case 'token': {
      const user = auth.userOf(caller.token);
      return user ? `user:${user.name}` : '';
    }
    default:
      return '';
  }
}

/** A token is called by its name, which people know. */
export function writerOf(
  { auth, tokens }: Pick<Store, 'auth' | 'tokens'>,
  caller: Caller | null,
): string {
  const who = authorOf(auth, caller, (token) => tokens.rightsOf(token)?.name ?? token.id);
  return who.slice(0, nameLengthMax);
}
