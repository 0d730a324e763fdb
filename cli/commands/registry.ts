/**
 * `quorate registry`: shows and moves the registry, which stores the deployment's list of tenants.
 */
import type { Command } from 'commander';
import { type Connection, withConnection } from './connection.ts';
import { integer, regionList, warn } from './flags.ts';
import { print, table } from './output.ts';
import { adminEndpoint, type Json, requestJson } from './requests.ts';
import { defineAction } from './run.ts';

const path = '/admin/registry';

function show({ isJson }: Connection, registry: Json): void {
  const members = registry.members as Json[];
  print(isJson, registry, table(members, ['id', 'region', 'role', 'reachable']));
  if (typeof registry.warning === 'string') warn(registry.warning);
  if (isJson) return;
  const move = registry.move as { to: string[]; phase: string } | undefined;
  if (move) {
    const target = move.to.length > 0 ? ` to ${move.to.join()}` : '';
    console.error(
      `the registry is moving${target} (${move.phase}); to follow, run: quorate registry`,
    );
  } else if (members.length === 0) console.error('the registry has not been created yet');
}

export function defineRegistry(program: Command): void {
  const registry = withConnection(
    program.command('registry').description("show or move the deployment's registry of tenants"),
  );
  defineAction(
    registry
      .command('status', { isDefault: true })
      .description("list the registry's members and their regions"),
    'quorate registry',
    async (connection) =>
      show(connection, await requestJson(adminEndpoint(connection), 'GET', path)),
  );
  defineAction(
    registry
      .command('move')
      .description(
        "start moving the registry to other regions (requires the deployment's QUORATE_API_TOKEN)",
      )
      .requiredOption(
        '--regions <list>',
        'a region for each member, like weur,eeur,enam; the leader runs in the first one',
        regionList,
      )
      .option('--size <members>', 'number of members: 1, 3 or 5 (default: unchanged)', integer),
    'quorate registry move --regions weur,eeur,enam',
    async (connection, { regions, size }: { regions: string[]; size?: number }) =>
      show(
        connection,
        await requestJson(adminEndpoint(connection), 'PATCH', path, { regions, size }),
      ),
  );
}
