/**
 * The source of the package's index.js: the public API, and what the files in entries/ need besides.
 * They import values only from here or from index.ts, so all entry points share one copy of each class.
 * The package's types come from index.ts, so users don't see the additions.
 */
// biome-ignore lint/performance/noBarrelFile: the root of a bundle
export { cacheOwnerOf } from './cache-owner.ts';
export { hasDefaults } from './cached-config.ts';
export { checkOptions } from './check-options.ts';
export { checkedFields } from './checked.ts';
export { revisionHeaders } from './conditions.ts';
export { startsOver } from './deadline.ts';
export { invalid } from './errors.ts';
export { isCreating, isFull } from './failures.ts';
export { ignoringRevision } from './ignoring-revision.ts';
export * from './index.ts';
export { withInherited } from './inherited.ts';
export { inPath } from './item.ts';
export { callsTo } from './options.ts';
export { queryOf } from './query.ts';
export { setRecent } from './recent.ts';
export { msOf } from './time.ts';
export { itemOf } from './typed.ts';
export { warnOnce } from './warn.ts';
