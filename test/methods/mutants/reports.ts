/** Bugs that let a round of backups skip a changed tenant if it reports only once between backups. */
import type { Mutant } from './mutant.ts';

export const reportMutants: readonly Mutant[] = [
  {
    bug: "without hourly reports, a snapshot does not end the leader's silence",
    within: 'ReportOutbox.noteSnapshot',
    find: 'this.sent?.isUnsaved',
    replace: 'false',
    foundBy: 'only the first write after a snapshot is reported',
  },
  {
    bug: 'without hourly reports, a simulated leader marks commits although no backup is due',
    within: 'ReportOutbox.noteSnapshot',
    find: 'this.sent?.isUnsaved',
    replace: 'false',
    foundBy: 'a round saves the writes that follow a lost report',
  },
  {
    bug: 'without hourly reports, a follower does not report its snapshot',
    within: 'UsageReports.onSnapshot',
    find: '!isLeader || !member.isWritable',
    replace: 'false',
    foundBy: 'a write makes a snapshot from member',
  },
  {
    bug: 'without hourly reports, a former leader relies on its old report',
    within: 'UsageReports.isStillUnsaved',
    find: 'last.term === this.member.core.term',
    replace: 'true',
    foundBy: 'a former leader reminds the registry',
  },
  {
    bug: 'without hourly reports, a leader marks commits before its report is accepted',
    within: 'UsageReports.isReported',
    find: 'this.acceptedAtMs === 0',
    replace: 'false',
    foundBy: 'a commit that the leader has not marked',
  },
  {
    bug: 'without hourly reports, a leader marks a change before it has considered a report',
    within: 'UsageReports.isReported',
    find: '!this.hasDataChanged',
    replace: 'true',
    foundBy: 'a leader never marks',
  },
  {
    bug: 'without hourly reports, a leader marks entries that it has not applied',
    within: 'UsageReports.isReported',
    find: 'machine.appliedIndex === core.commitIndex',
    replace: 'true',
    foundBy: 'a leader never marks',
  },
  {
    bug: 'without hourly reports, a mark covers later commits too',
    within: 'UsageReports.scheduleReminder',
    find: 'this.member.machine.appliedIndex <= this.reportedIndex',
    replace: 'this.reportedIndex > 0',
    foundBy: 'a commit that the leader has not marked',
  },
  {
    bug: 'without hourly reports, an implicit tenant reports only once',
    within: 'UsageReports.skipsHours',
    find: 'this.member.machine.settings.current !== null',
    replace: 'true',
    foundBy: 'an implicit tenant keeps its hourly reports',
  },
  {
    bug: 'without hourly reports, a round relies on reports alone',
    within: 'RoundStep.witnessesOf',
    find: 'this.needsWitnesses',
    replace: 'false',
    foundBy: 'a round saves a change whose report is lost',
  },
  {
    bug: 'without hourly reports, a minority confirms a backup',
    within: 'isConfirmed',
    find: 'members.every(hasMajority)',
    replace: 'true',
    foundBy: 'a round saves a change whose report is lost',
  },
  {
    bug: 'without hourly reports, a restore leaves a surviving tenant unlisted',
    within: 'TenantClaim.undo',
    find: 'reportsOnce(backupEveryMs)',
    replace: 'false',
    foundBy: 'no round skips a tenant after a',
  },
];
