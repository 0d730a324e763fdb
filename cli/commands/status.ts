/** `quorate status`: shows the health of the members, and of the nodes in a self-hosted cluster. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { QuorateError } from '../../client/index.ts';
import { systemTenant } from '../../src/common/protocol/member.ts';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { type Connection, selectedTenant } from './connection.ts';
import { memberTable, print, table } from './output.ts';
import { adminEndpoint, adminTimeoutMs, type Json, requestJson, warnOfMoves } from './requests.ts';
import { warnOfRestore } from './restore-all.ts';
import { defineAction } from './run.ts';

interface Report {
  readonly status: { readonly members: Json[] } & Pick<V1['status'], 'region_risk'>;
  readonly cluster: V1['nodes'] | null;
  readonly fault?: QuorateError;
}

const pollMs = 1_000;
const fields = [
  'role',
  'term',
  'commitIndex',
  'appliedIndex',
  'revision',
  'health',
  'region',
  'error',
];

export function defineStatus(program: Command): void {
  defineAction(
    program
      .command('status')
      .description('show the status of each member, and whether it is safe to stop a node')
      .option(
        '--wait',
        'wait until the service is up and, in a cluster, can tolerate the loss of one node',
      ),
    'quorate status --json',
    async (connection, { wait = false }: { wait?: boolean }) => {
      const { status, cluster, fault }: Report = wait
        ? await untilReady(connection)
        : { ...(await statusOf(connection)), cluster: await nodesOf(connection, [401, 403, 404]) };
      // A single server's members have no region, and need no column for it.
      const members = status.members.map((member) => ({
        ...member,
        region: member.region ?? undefined,
      }));
      const rows = memberTable(members, fields);
      if (connection.isJson) print(true, { ...status, ...cluster }, []);
      else {
        print(false, null, rows);
        for (const line of status.members.flatMap(describeSlowness)) console.error(line);
        const { detail, command } = status.region_risk ?? {};
        if (detail) console.error(command ? `${detail} To move it, run: ${command}` : detail);
        if (cluster) {
          print(false, null, [[], ...table(cluster.nodes, ['name', 'url', 'state'])]);
          console.log(describeRisk(cluster));
        }
      }
      if (!status.members.some(({ born }) => born)) await warnOfRestore(connection);
      else if (!fault && !isRegistry(connection)) await warnOfMoves(connection);
      if (fault) throw fault;
    },
  );
}

/** The registry serves only the routes that repair it. */
const isRegistry = (connection: Connection) => selectedTenant(connection) === systemTenant;

function describeSlowness({ place, slow, commitMs }: Json): string[] {
  if (slow === 'disk') return [`Member ${place} has a slow disk: a commit takes ${commitMs} ms.`];
  return slow === 'link' ? [`Member ${place} has a slow link to the leader.`] : [];
}

/** A group without a leader returns an error that includes its members' status. */
export async function statusOf(
  connection: Connection,
): Promise<{ status: { members: Json[] }; fault?: QuorateError }> {
  try {
    return { status: await requestJson(connection, 'GET', '/v1/status') };
  } catch (fault) {
    if (!(fault instanceof QuorateError) || !Array.isArray(fault.details.members)) throw fault;
    return { status: fault.details as { members: Json[] }, fault };
  }
}

/** Returns null for the HTTP statuses in `absent`. 404 means that the service is not a cluster. */
export async function nodesOf(
  connection: Connection,
  absent: readonly number[],
): Promise<V1['nodes'] | null> {
  try {
    const endpoint = isRegistry(connection) ? adminEndpoint(connection) : connection;
    return await requestJson<V1['nodes']>(endpoint, 'GET', '/v1/nodes');
  } catch (error) {
    if (error instanceof QuorateError && absent.includes(error.status)) return null;
    throw error;
  }
}

/** Also waits for a node that is still starting. Throws an error that waiting cannot fix. */
async function untilReady(connection: Connection): Promise<Report> {
  const untilMs = performance.now() + (connection.timeoutMs ?? Number.POSITIVE_INFINITY);
  const leftMs = () => Math.max(1, Math.ceil(untilMs - performance.now()));
  for (let printed = ''; ;) {
    const timeoutMs = Math.min(adminTimeoutMs, leftMs());
    const state = await readiness({ ...connection, timeoutMs }).catch((error: unknown) => {
      if (error instanceof QuorateError && (error.retryable || error.status >= 500))
        return `Waiting for the service: ${error.message}`;
      throw error;
    });
    if (typeof state !== 'string') return state;
    if (state !== printed) console.error(state);
    printed = state;
    await sleep(Math.min(pollMs, leftMs()));
    if (performance.now() + 1 >= untilMs) {
      const message = 'the service was not ready within --timeout';
      throw new QuorateError({ code: 'no-answer', message, retryable: true });
    }
  }
}

/** Returns the report when the service is ready, and otherwise the reason why it is not. */
async function readiness(connection: Connection): Promise<Report | string> {
  const cluster = await nodesOf(connection, [404]);
  if (cluster && !cluster.redundant) return describeRisk(cluster);
  const { status, fault } = await statusOf(connection);
  if (fault) throw fault;
  if (status.members.some(({ health }) => health === 'disk-full'))
    return 'Waiting for the service: its disk is full';
  if (!cluster)
    console.error('The service is up. It is not a cluster, so stopping it causes downtime.');
  return { status, cluster };
}

function describeRisk({ risk, only_tenant }: V1['nodes']): string {
  const scope = only_tenant
    ? ` Only the tenant ${only_tenant} was checked; use QUORATE_API_TOKEN to check all tenants.`
    : '';
  if (risk !== null) return `Do not stop a node: ${risk}.${scope}`;
  return only_tenant ? `The tenant is ready.${scope}` : 'It is safe to stop any one node.';
}
