/** `quorate compact`: deletes a tenant's history. */

import type { Command } from 'commander';
import { type Connection, requireYes } from './connection.ts';
import { callGateway } from './gateway.ts';
import { print, table } from './output.ts';
import { requestJson } from './requests.ts';
import { defineAction } from './run.ts';

const alarmPath = '/v3/maintenance/alarm';

export function defineCompact(program: Command): void {
  defineAction(
    program
      .command('compact <revision>')
      .description('permanently delete the history before a revision, or all of it with "current"')
      .option('--clear-alarm', 'then clear the alarm NOSPACE, so that a full tenant accepts writes')
      .option('--yes', 'confirm the deletion; without it, the command changes nothing'),
    'quorate compact current --tenant acme --clear-alarm',
    async (connection, given: string, { clearAlarm, yes }: { clearAlarm?: true; yes?: true }) => {
      if (!/^(current|[1-9]\d*)$/.test(given))
        throw new Error(`"${given}" is not a revision; give a positive number, or "current"`);
      const history = given === 'current' ? 'whole history' : `history before revision ${given}`;
      requireYes(connection, yes, `deletes the ${history}`);
      const body = { revision: await revisionOf(connection, given), physical: true };
      const report = await requestJson(connection, 'POST', '/v1/compact', body).catch((error) => {
        // A repeated command must still reach the alarm.
        if (given !== 'current' || error.code !== 'compacted') throw error;
        return { compact_revision: body.revision, revision: body.revision };
      });
      print(connection.isJson, report, table([report], ['compact_revision', 'revision']));
      if (clearAlarm) await clearSpaceAlarms(connection);
    },
  );
}

async function revisionOf(connection: Connection, given: string): Promise<number> {
  if (given !== 'current') return Number(given);
  const path = '/v1/kv?prefix=&limit=1&keys_only=true';
  return (await requestJson<{ revision: number }>(connection, 'GET', path)).revision;
}

async function clearSpaceAlarms(connection: Connection): Promise<void> {
  type Alarms = { alarms?: { memberID?: string; alarm: string }[] };
  const { alarms = [] } = await callGateway<Alarms>(connection, 'read', alarmPath, {});
  for (const alarm of alarms.filter(({ alarm }) => alarm === 'NOSPACE'))
    await callGateway(connection, 'write', alarmPath, { action: 'DEACTIVATE', ...alarm });
}
