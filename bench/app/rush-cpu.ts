/** Prints the CPU time that workerd takes for a buyer of the ticket shop. */
import { printTimes, withWorkerd } from './workerd-cpu.ts';

const onQuorate = { file: 'shop.worker.ts', className: 'RaftNode', binding: 'RAFT_NODE' };
const plain = { file: 'plain-shop.worker.ts', className: 'Shop', binding: 'SHOPS' };
const shops = [
  { name: 'Transaction', way: 'transaction', ...onQuorate },
  { name: 'Procedure', way: 'procedure', ...onQuorate },
  { name: 'Plain Durable Object', way: 'plain', ...plain },
];
const buyers = 300;

console.log('\n| CPU time of a call on workerd | One at a time | In the rush |\n|---|---|---|');
for (const shop of shops) {
  const orders = (name: string, tickets: number) =>
    Array.from({ length: buyers }, (_, n) => `/${shop.way}/${name}/${n}?tickets=${tickets}`);
  const times = await withWorkerd(shop, `/${shop.way}/first/1`, async ({ oneByOne, atOnce }) => {
    await oneByOne(orders('warm', buyers));
    return [await oneByOne(orders('alone', buyers)), await atOnce(orders('rush', 100))];
  });
  printTimes(shop.name, times);
}
