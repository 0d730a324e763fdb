/** Bugs that need several features and faults at once. The deployment simulation has to find them by itself. */
import type { Mutant } from './mutant.ts';

const foundBy = 'a simulated deployment keeps its promises';

export const deploymentMutants: readonly Mutant[] = [
  {
    bug: 'in a simulated deployment, a name has two open groups',
    within: 'closePredecessors',
    find: '!isClosed(record)',
    replace: 'false',
    foundBy,
  },
  {
    bug: 'in a simulated deployment, copies of a wrong leader outvote a sound member',
    within: 'HashCheck.hashAt',
    find: 'isWitness(this.platform.sql, this.member.birth, this.member.self)',
    replace: 'true',
    foundBy,
  },
  {
    bug: 'in a simulated deployment, a replica of a former tenant satisfies a session',
    within: 'addRevision',
    find: "tenant.startsWith('_')",
    replace: 'false',
    foundBy,
  },
  {
    bug: 'in a simulated deployment, a token client gets 404 during a replacement',
    within: 'isDeletionConfirmed',
    find: '(await findHolder(env, id)) === null',
    replace: 'true',
    foundBy,
  },
  {
    bug: 'in a simulated deployment, a stale router founds a purged tenant again',
    within: 'standingOf',
    find: "hasName ? 'allowed' : 'forgotten'",
    replace: "'allowed'",
    foundBy: 'all nodes replaced behind a stale router',
  },
  {
    bug: 'in a simulated deployment, turning OPEN_TENANTS on splits an EU tenant',
    within: 'standingOf',
    find: "return row ? 'gone' : 'allowed'",
    replace: "return 'allowed'",
    foundBy: 'tenants opened after a creation in the EU',
  },
  {
    bug: 'in a simulated deployment, no alarm repeats a failed report',
    within: 'ReportOutbox.retryAt',
    find: 'this.sent?.retry?.at ?? null',
    replace: 'null',
    foundBy: 'last writes during a registry outage',
  },
  {
    bug: 'in a simulated deployment, the removal of a node discards an implicit tenant',
    within: 'readSizes',
    find: 'isImplicit: true',
    replace: '',
    foundBy: 'removal of the only node of an implicit tenant',
  },
];
