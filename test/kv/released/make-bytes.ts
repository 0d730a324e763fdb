/**
 * Records bytes-0.13.0.json.br with the code of that release (db3db795a), for released-bytes.test.ts.
 *
 *   git worktree add --detach ../released db3db795a && (cd ../released && npm install)
 *   node test/kv/released/make-bytes.ts ../released
 */
import { resolve } from 'node:path';
import { writeRecording } from '../../e2e/released/packed.ts';
import { collectBytes } from './bytes.ts';

const [, , checkout] = process.argv;
if (!checkout) throw new Error('Usage: make-bytes.ts CHECKOUT');
const load = (path: string) => import(resolve(checkout, path));
const { Fleet }: typeof import('../../sim/fleet.ts') = await load('test/sim/fleet.ts');

// That release adopts rules 21 only when a command needs them, and today's code starts with them.
const { Versions } = await load('src/node-do/peers/versions.ts');
Versions.prototype.inUse = () => 21;

writeRecording('bytes-0.13.0.json', JSON.stringify(await collectBytes(Fleet)), import.meta.dirname);
