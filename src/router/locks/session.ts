/**
 * Leases for clients that supply none. Like etcd's server, the router grants one of 60 s. It is
 * kept alive while the call waits, so it survives a long wait and still has time left when the
 * client gets the response.
 */
import { create } from '@bufbuild/protobuf';
import {
  LeaseGrantRequestSchema,
  LeaseGrantResponseSchema,
  LeaseRevokeResponseSchema,
} from '../../common/gen/rpc_pb.js';
import { timerMaxMs } from '../../common/protocol/limits.ts';
import { randomLeaseId } from '../../group/lease-id.ts';
import { prepareGrant, prepareWrite } from '../../group/prepare.ts';
import { type Caller, sendRequest } from './caller.ts';
import { ignoreRequestFailure, keepAlive } from './queue.ts';

const sessionSeconds = 60;

/**
 * Calls `use` with the lease, or with a new one if `lease` is 0. If `use` fails, no new lease is
 * left behind.
 */
export async function withSession<T>(
  caller: Caller,
  lease: bigint,
  use: (lease: bigint) => Promise<T>,
): Promise<T> {
  return lease === 0n ? withOwnLease(caller, sessionSeconds, use) : use(lease);
}

export async function withOwnLease<T>(
  caller: Caller,
  seconds: number,
  use: (lease: bigint, ttl: number) => Promise<T>,
  ID = randomLeaseId(),
): Promise<T> {
  const grant = prepareGrant(create(LeaseGrantRequestSchema, { ID, TTL: BigInt(seconds) }));
  const { TTL } = await sendRequest(caller, grant, LeaseGrantResponseSchema);
  const renew = () => void keepAlive(caller, ID).catch(() => {});
  const timer = setInterval(renew, Math.min((Number(TTL) * 1_000) / 3, timerMaxMs));
  try {
    return await use(ID, Number(TTL));
  } catch (error) {
    // The lease may hold a key that no client knows of.
    const revoke = prepareWrite({ case: 'leaseRevoke', value: { ID } });
    await sendRequest(caller, revoke, LeaseRevokeResponseSchema).catch(ignoreRequestFailure);
    throw error;
  } finally {
    clearInterval(timer);
  }
}
