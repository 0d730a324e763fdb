/** What a leader says of leases whose time never passes: for the tests of routes. */
import { create, toBinary } from '@bufbuild/protobuf';
import type { EtcdErrorName } from '../../../src/api/errors.ts';
import { LeasePageSchema, LockPageSchema } from '../../../src/api/gen/browse_pb.js';
import { LeaseKeepAliveRepliesSchema, type MemberRequest } from '../../../src/api/gen/member_pb.js';
import {
  LeaseKeepAliveResponseSchema,
  LeaseLeasesResponseSchema,
  LeaseTimeToLiveResponseSchema,
  ResponseHeaderSchema,
} from '../../../src/api/gen/rpc_pb.js';
import { drain } from '../../../src/kv/reads/range.ts';
import type { Lease, StateMachine } from '../../../src/kv/state-machine.ts';
import { shownBy } from '../../../src/node-do/callers.ts';

/** A text is the refusal; null: the request is not about leases. */
export function leaseResponse(
  machine: StateMachine,
  request: MemberRequest,
): Uint8Array | EtcdErrorName | null {
  const { op } = request;
  const header = create(ResponseHeaderSchema, { revision: BigInt(machine.revision) });
  const ttlOf = (id: bigint) => BigInt(machine.lease(id)?.ttl ?? 0);
  switch (op.case) {
    case 'leaseKeepAlive': {
      const responses = op.value.ids.map((ID) =>
        create(LeaseKeepAliveResponseSchema, { header, ID, TTL: ttlOf(ID) }),
      );
      return toBinary(
        LeaseKeepAliveRepliesSchema,
        create(LeaseKeepAliveRepliesSchema, { responses }),
      );
    }
    case 'leaseTimeToLive': {
      const { ID } = op.value;
      const ttl = ttlOf(ID);
      const keys = op.value.keys && ttl > 0n ? (drain(machine.leaseKeys(ID)) ?? []) : [];
      const more = ttl > 0n ? { TTL: ttl, grantedTTL: ttl, keys } : { TTL: -1n };
      const response = create(LeaseTimeToLiveResponseSchema, { header, ID, ...more });
      return toBinary(LeaseTimeToLiveResponseSchema, response);
    }
    case 'leaseLeases': {
      const leases = machine.leasePage(null, 1_000).map(({ id }) => ({ ID: id }));
      return toBinary(
        LeaseLeasesResponseSchema,
        create(LeaseLeasesResponseSchema, { header, leases }),
      );
    }
    case 'listLeases': {
      const page = drain(machine.browse.leases(op.value, shownBy(request, Date.now()), leftOf));
      return page.ok ? toBinary(LeasePageSchema, { ...page.response, header }) : page.error;
    }
    case 'listLocks': {
      const page = drain(machine.browse.locks(op.value, shownBy(request, Date.now()), leftOf));
      return page.ok ? toBinary(LockPageSchema, { ...page.response, header }) : page.error;
    }
    default:
      return null;
  }
}

const leftOf = ({ ttl }: Lease) => ttl;
