/** The parts of the key browser that are downloaded together when one of them is first used, like ../later.ts. */
// biome-ignore lint/performance/noBarrelFile: bundling these parts together is the purpose
export { ChangedKeys } from './detail/changed-keys.tsx';
export { DeleteFolder } from './edit/delete-folder.tsx';
export { PlanView } from './edit/plan-view.tsx';
export { Transfer } from './edit/transfer.tsx';
export { download } from './write/export.ts';
