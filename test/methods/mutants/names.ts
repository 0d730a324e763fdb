/** Deliberate bugs in how a name passes from one group to the next. */
import type { Mutant } from './mutant.ts';

export const nameMutants: readonly Mutant[] = [
  {
    rule: 19,
    bug: 'a name is taken while an earlier group of it is open',
    within: 'closePredecessors',
    find: '!isClosed(record)',
    replace: 'false',
    foundBy: 'waits for the deleted group',
  },
  {
    rule: 19,
    bug: 'a replica of a replaced tenant satisfies a session',
    within: 'addRevision',
    find: "tenant.startsWith('_')",
    replace: 'false',
    foundBy: 'a session ignores a replica of the former tenant',
  },
  {
    rule: 19,
    bug: "a session read does not wait for the session's revision",
    within: 'inSession',
    find: 'Math.max(known,',
    replace: 'Math.max(0,',
    foundBy: 'a session never reads older data',
  },
  {
    rule: 16,
    bug: 'a client whose token selects the tenant gets 404 during a replacement',
    within: 'decide',
    find: "found === 'same' || found === 'unknown') return 'unavailable'",
    replace: "found === 'same' || found === 'unknown') return 'gone'",
    foundBy: 'token clients get 503',
  },
  {
    rule: 22,
    bug: 'a generated ID without a record gets a group',
    within: 'standingOf',
    find: "hasName ? 'allowed' : 'forgotten'",
    replace: "'allowed'",
    foundBy: 'stays gone without its tombstones',
  },
  {
    rule: 22,
    bug: 'a name that belongs to another ID gets a group',
    within: 'standingOf',
    find: "return row ? 'gone' : 'allowed'",
    replace: "return 'allowed'",
    foundBy: 'turning OPEN_TENANTS on leaves an EU tenant with one group',
  },
  {
    rule: 22,
    bug: 'a snapshot creates a group that the registry has refused',
    within: 'Founder.checkUnused',
    find: "if (verdict === 'gone') return 'exists'",
    replace: '',
    foundBy: 'an uploaded snapshot does not become a second group',
  },
  {
    rule: 22,
    bug: 'a group is created while the registry does not respond',
    within: 'checkAndCreate',
    find: "verdict !== 'allowed'",
    replace: "verdict === 'held'",
    foundBy: 'no other group is created',
  },
];
