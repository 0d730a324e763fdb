/** What a caller may do, for people and programs that offer only that. */
import type { MessageInitShape } from '@bufbuild/protobuf';
import type { EtcdErrorName } from '../../api/errors.ts';
import type { CallerRightsSchema } from '../../api/gen/member_pb.js';
import { TokenScope } from '../../api/gen/tenant_pb.js';
import { bytesOf, endOfKeys, IntervalSet } from '../../api/intervals.ts';
import type { Grants } from '../state/auth/grants.ts';
import { claimsOf } from '../state/auth/tokens.ts';
import type { Store } from '../state/store.ts';
import { writerOf } from './author.ts';
import { anyUser, ofGroup, rootOnly } from './needs.ts';
import { type Caller, nameOf, permit } from './permit.ts';

const everything = IntervalSet.of([['', endOfKeys]]);
const allKeys: Grants = { read: everything, write: everything };
const noVisits = { visitsLeft: 0 };

/** An error: whoever asks is nobody that the tenant knows. */
export function rightsOf(
  store: Store,
  caller: Caller | null,
): MessageInitShape<typeof CallerRightsSchema> | EtcdErrorName {
  const grants = grantsTo(store, caller);
  if (typeof grants === 'string') return grants;
  const { read, write } = grants;
  const ofKeys = read.size > 0 ? TokenScope.READ : TokenScope.NONE;
  return {
    who: writerOf(store, caller),
    scope: grants === allKeys ? TokenScope.ADMIN : write.size > 0 ? TokenScope.WRITE : ofKeys,
    arranges: permit(store, caller, ofGroup, noVisits) === null,
    read: intervalsOf(read),
    write: intervalsOf(write),
    expiresMs: expiryOf(store, caller),
    tenant: store.settings.current?.name ?? '',
  };
}

/** The keys that the caller may read and write; an error if the tenant does not know it. */
export function grantsTo(store: Store, caller: Caller | null): Grants | EtcdErrorName {
  const refused = permit(store, caller, anyUser, noVisits);
  if (refused) return refused;
  const isAdmin = permit(store, caller, rootOnly, noVisits) === null;
  return isAdmin ? allKeys : grantsOf(store, caller);
}

/** Of a caller that is let in and is no admin. */
function grantsOf({ auth, tokens }: Store, caller: Caller | null): Grants {
  const none = { read: new IntervalSet(), write: new IntervalSet() };
  if (caller?.kind === 'apiToken') return tokens.rightsOf(caller)?.grants ?? none;
  const name = caller === null || caller.kind === 'operator' ? null : nameOf(auth, caller);
  return name === null ? none : auth.grantsOf(name);
}

function intervalsOf(set: IntervalSet): { key: Uint8Array; rangeEnd: Uint8Array }[] {
  return set.list().map(([begin, end]) => ({
    key: begin === '' ? new Uint8Array(1) : bytesOf(begin),
    rangeEnd: end === endOfKeys ? new Uint8Array(1) : bytesOf(end),
  }));
}

function expiryOf({ tokens }: Store, caller: Caller | null): bigint {
  if (caller?.kind === 'apiToken')
    return (caller.identity ?? tokens.find(caller.id)?.token)?.expiresMs ?? 0n;
  return caller?.kind === 'token' ? 1_000n * (claimsOf(caller.token)?.expires ?? 0n) : 0n;
}
