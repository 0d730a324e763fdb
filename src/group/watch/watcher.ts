/** Resolves a watching client's identity once, because its watches may outlive its token. */

import { create, fromBinary } from '@bufbuild/protobuf';
import { type AuthCaller, AuthCallerSchema, AuthWhoIsSchema } from '../../common/gen/member_pb.js';
import type { TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import type { Credentials } from '../credentials.ts';
import { startDeadline } from '../deadline.ts';
import type { GroupEnv } from '../env.ts';
import { sendToGroup } from '../send.ts';

const identifyTimeoutMs = 5_000;

/** A user that does not exist. Members refuse its watches as if the token were invalid. */
const unknownUser = create(AuthCallerSchema, { caller: { case: 'user', value: { name: '' } } });

/** Members refuse an API token without a hash, even while auth is disabled. */
export const expiredToken = create(AuthCallerSchema, { caller: { case: 'apiToken', value: {} } });

/** The caller behind the credentials, or null while no member can identify it. */
export async function identifyWatcher(
  env: GroupEnv,
  tenant: TenantId,
  credentials: Credentials,
): Promise<AuthCaller | null> {
  const known = knownCaller(credentials);
  if (known) return known;
  const op = { case: 'authWhoIs', value: create(AuthWhoIsSchema) } as const;
  const deadline = startDeadline(identifyTimeoutMs, steadyMs());
  const result = await sendToGroup({ env, tenant, kind: 'read', op, credentials, deadline });
  if (result.ok) return fromBinary(AuthCallerSchema, result.response);
  return result.error === 'InvalidAuthToken' ? unknownUser : null;
}

/** Null if only a member can identify the caller, who has logged in as an etcd user. */
export function knownCaller(credentials: Credentials): AuthCaller | null {
  if (credentials.operator)
    return create(AuthCallerSchema, { caller: { case: 'operator', value: true } });
  if (credentials.user !== '')
    return create(AuthCallerSchema, { caller: { case: 'named', value: credentials.user } });
  if (credentials.apiToken)
    return create(AuthCallerSchema, { caller: { case: 'apiToken', value: credentials.apiToken } });
  return credentials.token === '' ? create(AuthCallerSchema) : null;
}
