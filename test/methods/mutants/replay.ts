/** Deliberate bugs in transactions that stay unsaved (docs/decisions/storage.md). */
import type { Mutant } from './mutant.ts';

export const replayMutants: readonly Mutant[] = [
  {
    bug: 'a transaction stays unsaved under rules that 0.4.0 can open',
    within: 'hasOnlyReplayableCommands',
    find: 'rulesVersion >= replayRulesVersion &&',
    replace: '',
    foundBy: 'saves each transaction until every member',
  },
  {
    bug: 'the entry that adopts rules 18 stays unsaved',
    within: 'StateMachine.isSavingDue',
    find: 'this.saved.rulesVersion < replayRulesVersion',
    replace: 'false',
    foundBy: 'saves each transaction until every member',
  },
  {
    bug: 'a replayed command finds the result that it stored before the restart',
    within: 'recordOf',
    find: 'progress.onceLast',
    replace: 'Number.MAX_SAFE_INTEGER',
    foundBy: 'unsaved idempotent commands have the same results',
  },
  {
    bug: 'a restart replays any number of refusals',
    within: 'StateMachine.isSavingDue',
    find: 'this.unsavedWork >= replayedWorkMax',
    replace: 'false',
    foundBy: 'leave little to replay',
  },
];
