/**
 * Records ttl-0.12.0.json.br with the code of that release (b486e2d4), for ttl.test.ts. While a member lacked
 * rules 17, its router gave a key with a TTL an ordinary lease, and the stored responses show that.
 *
 *   git worktree add --detach ../released b486e2d4 && (cd ../released && npm install)
 *   node test/router/rest/released/make-ttl.ts ../released
 */
import { resolve } from 'node:path';
import { writeRecording } from '../../../e2e/released/packed.ts';
import { dumpDatabase } from '../../../support/database-dump.ts';

const [, , checkout] = process.argv;
if (!checkout) throw new Error('Usage: make-ttl.ts CHECKOUT');
const load = (path: string) => import(resolve(checkout, path));
const { Fleet }: typeof import('../../../sim/fleet.ts') = await load('test/sim/fleet.ts');
const { thisCode } = await load('src/node-do/platform.ts');

const codeOf = (slot: number) => (slot === 3 ? { ...thisCode, rules: 16 } : thisCode);
const fleet = new Fleet(1, {}, { groups: { codeOf } });
const requests = [
  ['PUT', 'kv/a?ttl=60', 'x', { 'idempotency-key': 'a' }],
  ['POST', 'increment/n', '{"ttl":60}', { 'idempotency-key': 'b' }],
] as const;
const writes = [];
for (const request of requests) {
  const [method, path, body, more] = request;
  const headers = { authorization: 'Bearer secret', accept: 'application/json', ...more };
  const response = await fleet.world.settle(fleet.fetch(`/v1/${path}`, { method, headers, body }));
  writes.push({ request, response: JSON.parse(new TextDecoder().decode(response?.body)) });
}
const group = fleet.group('default');
group.stopAll();
const members = [1, 2, 3].map((slot) => dumpDatabase(group.sql(slot).database));
writeRecording('ttl-0.12.0.json', JSON.stringify({ writes, members }), import.meta.dirname);
