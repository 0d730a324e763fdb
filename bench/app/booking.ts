/** Many bookings of one room at once, which each list its slots and change one. */
import { bundleFile } from './bundle.ts';
import { Cloud, type Deployment, type Isolate } from './cloud.ts';

export const hotels: readonly { readonly name: string; readonly deployment: Deployment }[] = [
  {
    name: 'Procedure',
    deployment: {
      bundle: await bundleFile('bench/app/booking.worker.ts'),
      classes: { RAFT_NODE: 'RaftNode' },
      vars: { LOCATION_HINTS: '1=weur,2=eeur,3=enam' },
    },
  },
  {
    name: 'Plain Durable Object',
    deployment: {
      bundle: await bundleFile('bench/app/plain-booking.worker.ts'),
      classes: { HOTELS: 'Hotel' },
    },
  },
];

/** The guests, and the leader or the plain object, are in Europe. The room has ten slots. */
export async function measureBookings(deployment: Deployment, guests = 300) {
  const cloud = new Cloud(deployment);
  const { world } = cloud;
  try {
    const isolates = Array.from({ length: 30 }, () => cloud.newIsolate('weur'));
    // Each isolate has served a request before, so it knows the leader.
    for (const isolate of isolates) await world.settle(isolate('/open/room/10'));
    await world.pass(2_000);
    const sinceMs = world.now;
    const bookings = Array.from({ length: guests }, async (_, n) => {
      const isolate = isolates[n % isolates.length] as Isolate;
      return (await isolate(`/book/room/${n}`)).text();
    });
    const texts = await world.settle(Promise.all(bookings));
    const failed = texts.filter((text) => text.startsWith('Failed')).length;
    return { failed, perSecond: (1_000 * (guests - failed)) / (world.now - sinceMs) };
  } finally {
    cloud.close();
  }
}
