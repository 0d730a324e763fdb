/** `quorate members`: lists and changes the members of a tenant, and recovers a lost quorum. */

import type { Command } from 'commander';
import { etcdErrors } from '../../src/common/protocol/errors.ts';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { type Connection, requireYes, withConnection } from './connection.ts';
import { warn } from './flags.ts';
import { memberTable, print, table } from './output.ts';
import { requestJson } from './requests.ts';
import { defineAction } from './run.ts';
import { statusOf } from './status.ts';

const recoverHelp = `
The member continues alone, in a new group. Writes that had not reached it are lost, the history is
compacted, and the revision advances by at least 1,000,000. The other survivors are erased, except
those that are unreachable or may have newer or uncorrupted data.

The command takes about 12 seconds, and is refused if a majority of the members is reachable.
To recover the registry, pass --tenant _system.`;

export function defineMembers(program: Command): void {
  const members = program
    .command('members')
    .description('list or change the members of the tenant’s Raft group, or recover its quorum');
  withConnection(members);
  defineAction(
    members
      .command('list', { isDefault: true })
      .description('list the members and their replication lag'),
    'quorate members',
    async (connection) => {
      const report = await requestJson<V1['members']>(connection, 'GET', '/v1/members');
      print(
        connection.isJson,
        report,
        memberTable(report.members, ['role', 'lag_entries', 'error']),
      );
    },
  );
  defineAction(
    members
      .command('set <voters> [learners]')
      .description('set the voters and the learners, each as comma-separated member IDs')
      .addHelpText(
        'after',
        '\nThe tenant’s size and regions follow. If copying the data times out, repeat the command.',
      ),
    'quorate members set 1,2,3 4',
    async (connection, voters: string, learners: string | undefined) => {
      const memberIds = (list = '') =>
        list
          .split(/[\s,]+/)
          .filter(Boolean)
          .map(memberId);
      const body = { voters: memberIds(voters), learners: memberIds(learners) };
      const report = await requestJson(connection, 'PUT', '/v1/members', body);
      print(connection.isJson, report, table([report], ['voters', 'learners']));
    },
  );
  defineAction(
    members.command('move-leader <member>').description('transfer leadership to this voter'),
    'quorate members move-leader 2',
    async (connection, member: string) => {
      const body = { to: memberId(member) };
      const report = await requestJson(connection, 'POST', '/v1/leader', body).catch((error) => {
        if (error.message.includes(etcdErrors.BadLeaderTransferee.message))
          error.message += '; choose a voter that `quorate status` shows as ok';
        throw error;
      });
      print(connection.isJson, report, table([report], ['leader']));
    },
  );
  defineAction(
    members
      .command('recover <member>')
      .description('rebuild a tenant from this member, after most of the others are lost for good')
      .option(
        '--successor <member>',
        'after a recovery from that member, erase <member> instead, so that it can be added again',
      )
      .option('--group <id>', 'the ID of the old group (default: the member’s, from its status)')
      .option('--yes', 'confirm the loss of data; without it, the command changes nothing')
      .addHelpText('after', recoverHelp),
    'quorate members recover 1 --tenant acme',
    recover,
  );
}

function memberId(text: string): number {
  if (/^\d+$/.test(text)) return Number(text);
  throw new Error(`${text} is not a member ID; list the IDs like 1,2,3`);
}

async function groupOf(connection: Connection, place: number): Promise<string> {
  const { status } = await statusOf(connection);
  const groupId = status.members.find((member) => member.place === place)?.groupId;
  if (typeof groupId === 'string' && groupId !== '') return groupId;
  throw new Error(
    `member ${place} is unreachable, unlisted or has no data; choose another from \`quorate status\`, or pass its --group`,
  );
}

async function recover(
  connection: Connection,
  member: string,
  flags: { readonly successor?: string; readonly group?: string; readonly yes?: true },
): Promise<void> {
  const place = memberId(member);
  const successor = flags.successor === undefined ? undefined : memberId(flags.successor);
  const group = flags.group ?? (await groupOf(connection, place));
  requireYes(
    connection,
    flags.yes,
    successor === undefined
      ? `discards the writes that member ${place} lacks, deletes the history, and erases the other members`
      : `erases the data of member ${place}`,
  );
  const body = { place, group, successor };
  const report = await requestJson<V1['recovered']>(connection, 'POST', '/v1/recover', body);
  print(connection.isJson, report, memberTable([report], ['group']));
  if (report.warning) warn(report.warning);
  for (const left of report.remaining ?? [])
    warn(
      `member ${left.place} was not erased (${left.detail}). Keep it stopped, or erase it with the arguments: recover ${left.place} --successor ${place} --group ${group}`,
    );
}
