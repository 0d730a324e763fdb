/** `quorate scheduled`: lists, retries, cancels and resumes a tenant's scheduled calls. */
import type { Command } from 'commander';
import { Client } from '../../client/index.ts';
import { queryOf } from '../../client/transport/query.ts';
import type { Tenant } from '../../src/common/protocol/responses/tenant.ts';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { type Connection, withConnection } from './connection.ts';
import { inOneLine, print, table } from './output.ts';
import { adminEndpoint, type Endpoint, listTenants, requestJson } from './requests.ts';
import { defineAction, exitCodeOf, explainError } from './run.ts';

type Page = V1['scheduledCalls'];

interface Filter {
  readonly function?: string | undefined;
  readonly failed?: true | undefined;
  readonly failing?: true | undefined;
}

/** A table shows this many characters of an input. */
const inputLengthMax = 60;
const tenantsAtOnce = 8;

export function defineScheduled(program: Command): void {
  const scheduled = withConnection(
    program.command('scheduled').description('list, retry, cancel or resume scheduled calls'),
  );
  defineAction(
    scheduled
      .command('list', { isDefault: true })
      .description("list the tenant's scheduled calls")
      .option('--function <name>', 'list only the calls of this procedure or task')
      .option('--failed', 'list only the calls that have failed for good')
      .option(
        '--failing',
        'list only the calls that have an error, even if they are still retried',
      ),
    'quorate scheduled list --failed',
    (connection, { function: name, failed, failing }: Filter) =>
      list(connection, { function: name, failed, failing }),
  );
  defineAction(
    scheduled
      .command('retry [function] [id]')
      .description('run a call again at once, after an attempt has failed')
      .option('--failed', 'retry all calls that have failed for good, or those of [function]'),
    'quorate scheduled retry ship order-7',
    (connection, name: string | undefined, id: string | undefined, { failed }: Filter) => {
      if (failed && id === undefined) return retryFailed(connection, name);
      if (failed || name === undefined || id === undefined)
        throw new Error('give either a function and an ID, or --failed');
      return change(connection, 'retry', name, id);
    },
  );
  defineAction(
    scheduled
      .command('cancel <function> <id>')
      .description('delete a call; a task that has begun continues'),
    'quorate scheduled cancel ship order-7',
    (connection, name: string, id: string) => change(connection, 'cancel', name, id),
  );
  defineAction(
    scheduled
      .command('resume')
      .description('let the held calls of a clone or a recovered tenant run')
      .option('--all', 'release the tasks of every recovered tenant; clones stay held'),
    'quorate scheduled resume --tenant acme',
    (connection, { all }: { readonly all?: true }, command: Command) => {
      if (all && command.optsWithGlobals().tenant)
        throw new Error('--all cannot be combined with --tenant');
      return all ? resumeAll(connection) : resume(connection);
    },
  );
}

const readPage = (
  from: Endpoint,
  query: Filter & { cursor?: string | undefined; limit?: number },
) => requestJson<Page>(from, 'GET', `/v1/scheduled?${queryOf({ ...query })}`);

async function readCalls(connection: Connection, { failing, ...filter }: Filter) {
  const calls: Page['calls'] = [];
  for (let cursor: string | undefined; ;) {
    const page = await readPage(connection, { ...filter, cursor });
    calls.push(...page.calls.filter(({ error }) => !failing || error !== null));
    if (page.next_cursor === null) return { calls, held: page.held };
    cursor = page.next_cursor;
  }
}

async function list(connection: Connection, filter: Filter): Promise<void> {
  const { calls, held } = await readCalls(connection, filter);
  const rows = calls.map((call) => ({
    ...call,
    every_ms: call.every_ms ?? undefined,
    input: call.input === undefined ? undefined : shortened(JSON.stringify(call.input)),
    error: call.error ?? undefined,
  }));
  const fields = ['function', 'id', 'kind', 'state', 'next_attempt_at', 'every_ms', 'attempts'];
  print(connection.isJson, { calls, held }, table(rows, [...fields, 'input', 'error']));
  if (held !== 'none' && !connection.isJson)
    console.error(
      `The tenant's ${held === 'all' ? 'calls' : 'tasks'} are held, because its data is a copy. To let them run, use \`quorate scheduled resume\`.`,
    );
}

function shortened(text: string): string {
  const characters = [...text];
  if (characters.length <= inputLengthMax) return text;
  return `${characters.slice(0, inputLengthMax - 1).join('')}…`;
}

async function change(
  { db, isJson }: Connection,
  action: 'retry' | 'cancel',
  name: string,
  id: string,
): Promise<number> {
  const changed = await db.scheduled[action](name, id);
  print(isJson, { changed }, []);
  if (changed) return 0;
  const others = action === 'retry' ? ', is running, or has had no failed attempt' : '';
  console.error(`the call ${name} ${inOneLine(id)} does not exist${others}`);
  return 1;
}

async function retryFailed(connection: Connection, name: string | undefined): Promise<void> {
  const { calls } = await readCalls(connection, { function: name, failed: true });
  let retried = 0;
  for (const call of calls)
    if (await connection.db.scheduled.retry(call.function, call.id)) retried += 1;
  print(connection.isJson, { retried }, [[`Calls retried: ${retried}`]]);
}

/** It succeeds if nothing is held, so that a script can repeat it. */
async function resume({ db, isJson }: Connection): Promise<void> {
  const changed = await db.scheduled.resume();
  print(isJson, { changed }, []);
  if (!changed) console.error('no calls were held');
}

/** Continues after a tenant's failure, and returns the highest exit code. */
async function resumeAll(connection: Connection): Promise<number> {
  const tenants = await listTenants<Tenant>(connection, { attention: '1', include: 'all' });
  const held = tenants.filter(({ attention }) => attention?.includes('held-calls'));
  // `default` can be listed both as a tenant and as a built-in one.
  const names = new Set(held.map(({ name }) => name)).values();
  const items: { name: string; result: 'resumed' | 'skipped' | 'failed'; detail?: string }[] = [];
  let code = 0;
  const work = async () => {
    for (const name of names) {
      const endpoint = adminEndpoint(connection, { tenant: name });
      try {
        const { held } = await readPage(endpoint, { limit: 1 });
        const detail = `it is a clone; to run its calls, use: quorate scheduled resume --tenant ${name}`;
        if (held === 'all') items.push({ name, result: 'skipped', detail });
        if (held !== 'tasks') continue;
        await new Client(endpoint.calls).scheduled.resume();
        items.push({ name, result: 'resumed' });
      } catch (error) {
        items.push({ name, result: 'failed', detail: explainError(error as Error) });
        code = Math.max(code, exitCodeOf(error));
      }
    }
  };
  await Promise.all(Array.from({ length: tenantsAtOnce }, work));
  items.sort((a, b) => (a.name < b.name ? -1 : 1));
  print(connection.isJson, { items }, table(items, ['name', 'result', 'detail']));
  if (items.length === 0) console.error('no tenant holds tasks');
  return code;
}
