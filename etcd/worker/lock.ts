/** `/v3/lock`: etcd's Lock service. A blocked call waits in the Worker, on a watch. */
import { create } from '@bufbuild/protobuf';
import {
  DeleteRangeRequestSchema,
  DeleteRangeResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { Lock } from '../../src/common/gen/v3lock_pb.js';
import { prepareDelete } from '../../src/group/prepare.ts';
import { sendRequest } from '../../src/router/locks/caller.ts';
import { prefixOf } from '../../src/router/locks/keys.ts';
import { acquire, headerOf } from '../../src/router/locks/queue.ts';
import { withSession } from '../../src/router/locks/session.ts';
import { unary } from './lock-service.ts';

const value = new Uint8Array();

export const lock = unary(Lock.method.lock, async (caller, { name, lease: clientLease }) => {
  const { key, header } = await withSession(caller, clientLease, (lease) =>
    acquire(caller, { prefix: prefixOf(name), lease, value }),
  );
  return { header, key };
});

/** As in etcd, this deletes the key whoever holds it, and succeeds if there is none. */
export const unlock = unary(Lock.method.unlock, async (caller, { key }) => {
  const request = create(DeleteRangeRequestSchema, { key });
  const header = headerOf(
    await sendRequest(caller, prepareDelete(request), DeleteRangeResponseSchema),
  );
  return { header };
});
