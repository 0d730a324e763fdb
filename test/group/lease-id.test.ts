import { afterEach, describe, expect, it, vi } from 'vitest';
import { newLease } from '../../client/locks/join.ts';
import { deadlineOf, fixedLeaseId, maxTtlMs } from '../../src/common/keys/fixed-leases.ts';
import { randomLeaseId } from '../../src/group/lease-id.ts';
import { kindOf, leaseIdFor } from '../../src/router/locks/kind.ts';

afterEach(() => void vi.restoreAllMocks());

const nowMs = 1_800_000_000_000;
const [none, address] = [new Uint8Array(), Buffer.from('10.0.0.1')];

describe.each([
  ['zeros', 0n],
  ['ones', 2n ** 64n - 1n],
  ['the ID of a fixed lease', BigInt(fixedLeaseId(nowMs, Buffer.from('a'), 0))],
  ['the ID of a lock', leaseIdFor('lock')],
  ['the ID of an election', leaseIdFor('election')],
])('if the random bits are %s', (_, bits) => {
  const draw = (generate: () => bigint) => {
    vi.spyOn(crypto, 'getRandomValues').mockReturnValue(BigUint64Array.of(bits));
    return generate();
  };

  it('a generated ID is a 64-bit integer above those of fixed leases', () => {
    const generators = [randomLeaseId, () => leaseIdFor('lock'), () => BigInt(newLease('locks'))];
    for (const id of generators.map(draw)) {
      expect(BigInt.asIntN(64, id)).toBe(id);
      expect(deadlineOf(String(id))).toBeGreaterThan(nowMs + Number(maxTtlMs));
    }
  });

  it("etcd's convention tells a lock from an election, unless the ID was marked on purpose", () => {
    const lease = draw(randomLeaseId);
    expect(kindOf({ lease, value: none })).toBe('lock');
    expect(kindOf({ lease, value: address })).toBe('election');
    expect(kindOf({ lease: leaseIdFor('lock'), value: address })).toBe('lock');
    expect(kindOf({ lease: leaseIdFor('election'), value: none })).toBe('election');
  });
});
