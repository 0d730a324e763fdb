/** The programs of binding.test.ts. They run in workerd. */

import { connectAdmin } from '../../../client/entries/admin.ts';
import { enterIsolate, Isolate } from '../../../src/common/runtime/isolate.ts';
import { openStore } from '../../../src/embed/open-store.ts';
import { KV } from '../../../src/entrypoints/kv.ts';
import { type Caller, env } from '../../support/callers/worker.ts';

export const turnOnLocalReads = () =>
  connectAdmin(openStore(env)).tenants.update('default', { replicas: ['apac'], local_reads: true });

export const forgetEverything = () => enterIsolate(new Isolate());

export const read = ({ kv }: Caller) => kv.get('ready');

export const readMany = ({ kv }: Caller) =>
  Promise.all(Array.from({ length: 50 }, () => kv.get('ready')));

export function putOnce({ ctx }: Caller, key: string) {
  const context = { waitUntil: ctx.waitUntil.bind(ctx), props: { once: true } };
  return new KV(context as ExecutionContext, env).put(key, '1');
}
