/** Without the binding RAFT_NODE, a Worker reaches the members through its own export `RaftNode`. */

/** Only `cloudflare:workers` has the Worker's exports, so the entry point sets them here. */
export const worker: { exports?: object | undefined } = {};

export const exportAdvice =
  "export the class RaftNode of quorate/worker from the Worker's main module under that name, or bind it with the name RAFT_NODE";
export const sqliteAdvice =
  'RaftNode needs SQLite: list it under new_sqlite_classes in migrations, or give it the storage "sqlite" in exports';
const flagAdvice =
  'add enable_ctx_exports to compatibility_flags, or bind the class RaftNode with the name RAFT_NODE';
/** The messages that `ownNodes` throws. */
export const namespaceAdvice = [exportAdvice, sqliteAdvice, flagAdvice];

/** The CLI also loads this module, and lacks the runtime's types. */
interface Nodes {
  idFromName(name: string): unknown;
  get(id: unknown, options?: unknown): unknown;
  jurisdiction(name: string): unknown;
}

function ownExport(): Nodes {
  if (!worker.exports) throw new Error(flagAdvice);
  // A class that the configuration does not declare is exported, but is no namespace.
  const found = Reflect.get(worker.exports, 'RaftNode');
  if (!found?.idFromName) throw new Error(found ? sqliteAdvice : exportAdvice);
  return found;
}

/** The runtime fills `exports` only after the Worker has loaded, but `openStore` may run before that. */
export const ownNodes: Nodes = {
  idFromName: (name) => ownExport().idFromName(name),
  get: (id, options) => ownExport().get(id, options),
  jurisdiction: (name) => ownExport().jurisdiction(name),
};
