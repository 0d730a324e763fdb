/**
 * The Worker. It exports the router, the members' Durable Object class, and the entry points that
 * applications, other nodes and `quorate serve` call.
 */
import { refuseTunnel } from './router/app.ts';
import { fetchHandlerAt } from './router/entry.ts';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the classes here
export { KV } from './entrypoints/kv.ts';
export { RaftNode } from './entrypoints/member.ts';
export { DiskDoor } from './self-hosted/endpoints/disk-entrypoint.ts';
export { PeerDoor } from './self-hosted/endpoints/peer-entrypoint.ts';

export default { fetch: fetchHandlerAt('', { isClone: true }), connect: refuseTunnel };
