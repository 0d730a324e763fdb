/** Bugs that each remove one guard of the argument in docs/decisions/serializability.md. */
import type { Mutant } from './mutant.ts';

const simulation = 'simulated transactions are strictly serializable';
const conflicts = 'is a conflict, and the event names it';

const bugs: readonly Mutant[] = [
  {
    bug: 'later reads ignore the snapshot',
    within: 'Snapshot.readAll',
    find: 'atSnapshot ? this.revision : undefined',
    replace: 'undefined',
    foundBy: simulation,
  },
  {
    bug: 'a key that was read is not compared',
    within: 'TransactionAttempt.stored',
    find: 'this.reads.keys.set(id, item?.mod_revision ?? 0)',
    replace: 'if (!item) this.reads.keys.set(id, 0)',
    foundBy: conflicts,
  },
  {
    bug: 'a missing key is not compared',
    within: 'commit',
    find: 'Array.from(keys,',
    replace: 'Array.from([...keys].filter(([, revision]) => revision > 0),',
    foundBy: conflicts,
  },
  {
    bug: 'a listed key is not compared',
    within: 'TransactionAttempt.list',
    find: 'this.reads.keys.set(id, item.mod_revision);',
    replace: '',
    foundBy: conflicts,
  },
  {
    bug: 'a listed range is not compared',
    within: 'TransactionAttempt.list',
    find: 'this.reads.ranges.set(',
    replace: 'void (',
    foundBy: simulation,
  },
  {
    bug: 'the server compares only the first key of a range',
    within: 'conditionOf',
    find: '...end };',
    replace: '};',
    foundBy: conflicts,
  },
  {
    bug: 'a list ignores the buffered writes',
    within: 'TransactionAttempt.list',
    find: 'if (includes(bounds, id)) written',
    replace: 'if (false) written',
    foundBy: simulation,
  },
  {
    bug: 'a counter at its limit does not stop the other writes',
    within: 'commit',
    find: "type === 'increment'",
    replace: 'false',
    foundBy: simulation,
  },
  {
    bug: 'an insert right after the snapshot is missed',
    within: 'commit',
    find: 'revision + 1',
    replace: 'revision + 2',
    foundBy: conflicts,
  },
  {
    bug: 'a list that is shorter than its limit covers only its items',
    within: 'TransactionAttempt.list',
    find: 'entries[limit - 1]',
    replace: 'entries.at(-1)',
    foundBy: conflicts,
  },
  {
    bug: 'a long list is truncated',
    within: 'TransactionAttempt.list',
    find: 'else if (page.more)',
    replace: 'else if (false)',
    foundBy: 'a list is never truncated',
  },
  {
    bug: 'a later read returns an overdue key',
    within: 'Snapshot.readAll',
    find: 'leased.length > 0',
    replace: 'false',
    foundBy: 'does not return a key that was overdue in the snapshot',
  },
  {
    bug: 'the expiry check relies on expires_at',
    within: 'Snapshot.readAll',
    find: '({ lease }) => lease',
    replace: '({ expires_at }) => expires_at',
    foundBy: "an overdue key that shares another key's deadline",
  },
  {
    bug: 'a key that was created again passes the expiry check',
    within: 'Snapshot.checkExpiry',
    find: '?.create_revision !== item.create_revision',
    replace: ' === undefined',
    foundBy: 'an overdue key is not returned although it was created again',
  },
  {
    bug: "the client does not send the tenant's ID",
    within: 'Snapshot.send',
    find: 'tenant_id: this.tenantId',
    replace: '',
    foundBy: 'throws tenant-replaced',
  },
  {
    bug: "the server ignores the tenant's ID",
    within: 'runTxn',
    find: 'await refuseOtherTenant(call)',
    replace: '{}',
    foundBy: 'throws tenant-replaced',
  },
  {
    bug: "a stale router refuses the successor's ID",
    within: 'refuseOtherTenant',
    find: 'await checkCaller(call);',
    replace: '',
    foundBy: 'a router that still has it accepts the new one',
  },
  {
    bug: 'a server without tenant IDs gets a second request',
    within: 'Snapshot.send',
    find: '!this.tenantId',
    replace: 'false',
    foundBy: 'a server that returns no tenant ID gets only one request',
  },
  {
    bug: 'a pending read does not stop the commit',
    within: 'TransactionAttempt.run',
    find: 'this.pendingReads > 0',
    replace: 'false',
    foundBy: 'a forgotten await of',
  },
  {
    bug: 'a failed read that is caught does not stop the commit',
    within: 'runOnce',
    find: 'attempt.errors.length > 0',
    replace: 'false',
    foundBy: 'a compaction restarts the transaction',
  },
  {
    bug: 'the commit has no idempotency key',
    within: 'runOnce',
    find: 'once: isCommitting',
    replace: 'once: false',
    foundBy: 'only the commit is sent again',
  },
  {
    bug: 'the commit does not check that a created key is missing',
    within: 'TransactionAttempt.create',
    find: 'if (!earlier)',
    replace: 'if (false)',
    foundBy: 'a repeated payment',
  },
  {
    bug: 'a created key is reported although a read has changed',
    within: 'probeAbsences',
    find: 'reads.map(compareOf)',
    replace: '[]',
    foundBy: 'runs again if a read has changed too',
  },
];

export const transactionMutants: readonly Mutant[] = bugs.map((mutant) => ({
  ...mutant,
  bug: `in a transaction, ${mutant.bug}`,
}));
