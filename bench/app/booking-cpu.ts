/** Prints the CPU time that workerd takes for a booking that lists its room's slots. */
import { printTimes, withWorkerd } from './workerd-cpu.ts';

const workers = [
  { name: 'Procedure', file: 'booking.worker.ts', className: 'RaftNode', binding: 'RAFT_NODE' },
  {
    name: 'Plain Durable Object',
    file: 'plain-booking.worker.ts',
    className: 'Hotel',
    binding: 'HOTELS',
  },
];

console.log('\n| CPU time of a booking on workerd | One at a time | 100 at once |\n|---|---|---|');
for (const worker of workers)
  await withWorkerd(worker, '/open/first/1', async ({ oneByOne, atOnce }) => {
    for (const slots of [10, 1_000]) {
      const bookings = Array.from({ length: 100 }, (_, n) => `/book/room-${slots}/${n}`);
      await oneByOne([`/open/room-${slots}/${slots}`, ...bookings]);
      const times = [await oneByOne(bookings), await atOnce(bookings)];
      printTimes(`${worker.name}, ${slots.toLocaleString('en')} keys`, times);
    }
  });
