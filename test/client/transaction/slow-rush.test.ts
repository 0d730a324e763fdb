/** A rush of transactions on a server that the rush itself makes slow (client/transaction/README.md). */
import { expect } from 'vitest';
import { all, type VirtualTenant, virtual } from './virtual.ts';

/** A server with one core, which takes `costMs` for each request, and again for each response. */
function slowServer(tenant: VirtualTenant, costMs: number) {
  let freeAtMs = 0;
  const work = () => {
    freeAtMs = Math.max(freeAtMs, Date.now()) + costMs;
    return tenant.sleep(freeAtMs - Date.now());
  };
  return async (send: () => Promise<Response>) => {
    await work();
    return send().finally(work);
  };
}

/** Each buyer has a client of its own, and reads three keys. Returns the errors. */
async function rush(tenant: VirtualTenant, buyers: number, costMs: number, tickets: number) {
  const gateway = slowServer(tenant, costMs);
  const outcomes = await all(buyers, (n) =>
    tenant
      .client({ gateway })
      .transaction(async (tx) => {
        await tx.get(`orders/${n}`);
        await tx.get(`recent/${n}`);
        const ticket = Number((await tx.get('sold'))?.text() ?? 0) + 1;
        if (ticket > tickets) return null;
        tx.put('sold', ticket);
        return ticket;
      })
      .catch((error) => error),
  );
  return {
    sold: outcomes.filter((outcome) => typeof outcome === 'number').length,
    errors: outcomes.filter((outcome) => outcome instanceof Error),
  };
}

virtual(
  'a rush sells out although its first attempts take a third of the timeout',
  async (tenant) => {
    expect(await rush(tenant, 30, 50, 10)).toEqual({ sold: 10, errors: [] });
  },
);

for (const [buyers, costMs, soldMin] of [
  [30, 60, 10],
  [50, 40, 10],
  [30, 80, 1],
] as const)
  virtual(
    `${buyers} buyers fail cleanly if ${costMs} ms for each step leave too little time`,
    async (tenant) => {
      const { sold, errors } = await rush(tenant, buyers, costMs, buyers);
      expect([sold >= soldMin, errors.length > 0]).toEqual([true, true]);
      for (const error of errors) expect(error).toMatchObject({ outcome: 'not-applied' });
      expect(await tenant.numberAt('sold')).toBe(sold);
    },
  );

virtual('a retry sends no commit that would run out of time', async (tenant) => {
  const gateway = (send: () => Promise<Response>, { headers }: Request) =>
    headers.has('idempotency-key') ? tenant.sleep(1_000).then(send) : send();
  let runs = 0;
  const call = tenant.client({ gateway, timeout: '10s' }).transaction(async (tx) => {
    await tx.get('n');
    await (runs++ === 0 ? tenant.db.put('n', 1) : tenant.sleep(8_200));
    tx.put('n', 2);
  });
  await expect(call).rejects.toMatchObject({ code: 'txn-conflict', outcome: 'not-applied' });
});
