/** `quorate tenants`: what the operator of a deployment does. */
import { type Command, InvalidArgumentError, Option } from 'commander';
import type { Rule } from '../../backup/rule.ts';
import { inPath } from '../../client/item.ts';
import { answerMs, ask, type Json, ofOperator } from './ask.ts';
import { backUp, keepRule } from './backup.ts';
import { type Connection, flagsOf, withConnection } from './connection.ts';
import { integer, repeated, warn } from './flags.ts';
import { momentHelp } from './history.ts';
import { cell, print, table, written } from './output.ts';
import { runs } from './run.ts';
import { patient } from './snapshot.ts';

const tenantFields = ['name', 'state', 'size', 'regions', 'labels', 'created_at'];
const usageFields = ['day', 'name', 'requests', 'rows_written', 'awake_seconds', 'bytes'];
const pathOf = (name: string) => `/admin/tenants/${inPath(name, 'a tenant name')}`;

type Limit = number | 'none';

/** What `create` and `update` have in common. */
interface Settings {
  readonly size?: number;
  readonly label?: readonly string[];
  readonly quotaBytes?: Limit;
  readonly requestsPerSecond?: Limit;
}

function withSettings(command: Command): Command {
  return command
    .option('--size <members>', '1, 3 or 5', integer)
    .option('--label <name=value>', 'a text of your own; may be repeated', repeated)
    .option('--quota-bytes <number>', 'space for its data; none: as the deployment has it', limit)
    .option('--requests-per-second <number>', 'what it may ask for; none: no limit', limit);
}

function limit(text: string): Limit {
  if (text === 'none') return text;
  if (/^\d{1,16}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('a whole number, or none');
}

interface Cloned {
  readonly at?: string;
  readonly label?: readonly string[];
}

function labelsIn(texts: readonly string[]): Readonly<Record<string, string>> {
  const pairs = texts.map((one) => {
    const [name, value] = one.split(/=(.*)/s, 2);
    if (value === undefined) throw new Error(`${one}: a label is name=value`);
    return [name, value] as const;
  });
  return Object.fromEntries(pairs);
}

function bodyOf({ size, quotaBytes, requestsPerSecond }: Settings, labels: readonly string[]) {
  return {
    size,
    quota_bytes: quotaBytes === 'none' ? null : quotaBytes,
    requests_per_second: requestsPerSecond === 'none' ? null : requestsPerSecond,
    ...(labels.length > 0 ? { labels: labelsIn(labels) } : {}),
  };
}

interface Created extends Settings {
  readonly region?: readonly string[];
  readonly jurisdiction?: string;
  readonly adopt?: true;
}

async function listOf(
  connection: Connection,
  filter: Readonly<Record<string, string>> = {},
  path = '/admin/tenants',
): Promise<Json[]> {
  const items: Json[] = [];
  for (let cursor: string | null = ''; cursor !== null; ) {
    const query = new URLSearchParams(filter);
    if (cursor !== '') query.set('cursor', cursor);
    const page: { items: Json[]; next_cursor: string | null } = await ask(
      ofOperator(connection),
      'GET',
      `${path}?${query}`,
    );
    items.push(...page.items);
    cursor = page.next_cursor;
  }
  return items;
}

interface Billed {
  readonly from?: string;
  readonly to?: string;
  readonly csv?: true;
}

/** The pages of the service as one table. */
async function printCsv(connection: Connection, filter: Readonly<Record<string, string>>) {
  if (connection.isJson) warn('--json is ignored, because --csv was given');
  const { calls, timeoutMs = answerMs } = ofOperator(connection);
  const first = `/admin/usage?${new URLSearchParams({ ...filter, as: 'csv' })}`;
  for (let path: string | undefined = first; path !== undefined; ) {
    const asked = { method: 'GET', path, kind: 'read' } as const;
    const page = await calls.open(asked, AbortSignal.timeout(timeoutMs), /csv/);
    const text = await page.text();
    await written(path === first ? text : text.slice(text.indexOf('\n') + 1));
    path = /<([^>]+)>/.exec(page.headers.get('link') ?? '')?.[1];
  }
}

export function defineTenants(program: Command): void {
  const tenants = program
    .command('tenants')
    .description("manage tenants; takes the deployment's API_TOKEN");
  withConnection(tenants).hook('preAction', (_tenants, command) => {
    if (flagsOf(command).tenant !== undefined)
      warn(`--tenant is ignored by quorate tenants ${command.name()}`);
  });
  const change = async (connection: Connection, name: string, patch: object) => {
    const tenant = await ask(ofOperator(connection), 'PATCH', pathOf(name), patch);
    print(connection.isJson, tenant, table([tenant], tenantFields));
  };
  runs(
    tenants
      .command('list', { isDefault: true })
      .description('print them')
      .option('--attention', 'only those that need somebody, with the reasons'),
    'quorate tenants --attention',
    async (connection, { attention }: { attention?: true }) => {
      const items = await listOf(connection, attention && { attention: '1' });
      const fields = attention ? ['name', 'attention', 'labels'] : tenantFields;
      print(connection.isJson, { items }, table(items, fields));
    },
  );
  runs(
    tenants
      .command('backup <place>')
      .description(
        'save each tenant that has changed since its last file there: in a directory, or in s3://bucket/prefix with the usual AWS_* variables',
      )
      .option(
        '--keep <rule>',
        'delete older files but these: 24 hourly, 7 daily, 4 weekly',
        keepRule,
      ),
    "quorate tenants backup /var/backups/quorate --keep '24 hourly, 7 daily'",
    async (connection, place: string, flags: { keep?: Rule }) =>
      backUp(connection, (await listOf(connection)) as never, place, flags),
  );
  runs(
    tenants
      .command('usage')
      .description('print what each has used by the day, for bills; without days: today')
      .option('--from <day>', 'the first day, in UTC, like 2026-12-01')
      .option('--to <day>', 'the last day')
      .option('--csv', 'as a file for a spreadsheet'),
    'quorate tenants usage --from 2026-12-01 --to 2026-12-31 --csv',
    async (connection, { csv, from, to }: Billed) => {
      const days = { ...(from !== undefined && { from }), ...(to !== undefined && { to }) };
      if (csv) return printCsv(connection, days);
      const items = await listOf(connection, days, '/admin/usage');
      if (items.length === 0) console.error('no usage was recorded for these days (UTC)');
      print(connection.isJson, { items }, table(items, usageFields));
    },
  );
  runs(
    tenants
      .command('backups [name]')
      .description('print the newest backup of each tenant that the service has, or all of one')
      .option('--check', 'read them back; takes a name'),
    'quorate tenants backups acme --check',
    async (connection, name: string | undefined, { check }: { check?: true }) => {
      const filter = { ...(name !== undefined && { tenant: name }), ...(check && { check: '1' }) };
      const items = await listOf(connection, filter, '/admin/backups');
      const fields = ['tenant', 'taken_at', 'revision', 'bytes', 'backup', 'fault', 'check'];
      print(connection.isJson, { items }, table(items, fields));
    },
  );
  runs(
    tenants
      .command('restore <name> <backup>')
      .description('make a new tenant of a backup that the service has'),
    'quorate tenants restore acme-restored acme/2026-12-22T010000Z.r181.snapshot',
    async (connection, name: string, backup: string) => {
      const { calls } = ofOperator(connection);
      const [path, body] = [`${pathOf(name)}/restore`, JSON.stringify({ backup })];
      const answer = await calls.open({ method: 'POST', path, kind: 'write', body }, patient());
      const restored = (await answer.json()) as Json;
      const fields = ['group', 'revision', 'voters', 'detail'];
      print(connection.isJson, restored, table([restored], fields));
    },
  );
  runs(
    tenants.command('get <name>').description('print one with its limits and its use of space'),
    'quorate tenants get acme',
    async (connection, name: string) => {
      const tenant = await ask(ofOperator(connection), 'GET', pathOf(name));
      const rows = Object.entries(tenant).map(([field, value]) => [field, cell(value)]);
      print(connection.isJson, tenant, rows);
    },
  );
  runs(
    withSettings(tenants.command('create <name>'))
      .description('create a tenant; the same again changes nothing')
      .option('--region <hint>', 'where a member is created, like weur; may be repeated', repeated)
      .addOption(
        new Option('--jurisdiction <name>', 'the only place of its data').choices([
          'eu',
          'us',
          'fedramp',
        ]),
      )
      .option('--adopt', 'take over the data of a name that nobody created')
      // `--label a=1 b=2` means two labels: no tenant is called b=2.
      .allowExcessArguments(),
    'quorate tenants create acme --size 3 --label plan=gold',
    async (connection, name: string, flags: Created, { args }: Command) => {
      const { region: regions, jurisdiction, adopt } = flags;
      const labels = [...(flags.label ?? []), ...args.slice(1)];
      const body = { labels: {}, ...bodyOf(flags, labels), regions, jurisdiction, adopt };
      const tenant = await ask(ofOperator(connection), 'PUT', pathOf(name), body);
      print(connection.isJson, tenant, table([tenant], tenantFields));
    },
  );
  runs(
    tenants
      .command('clone <name> <as>')
      .description('make a new tenant with the keys of this one')
      .option('--at <moment>', `as they were then: ${momentHelp}`)
      .option('--label <name=value>', 'a text of your own; may be repeated', repeated),
    'quorate tenants clone acme acme-yesterday --at 1d',
    async (connection, name: string, as: string, { at, label = [] }: Cloned) => {
      const body = { as, at, labels: labelsIn(label) };
      const tenant = await ask(ofOperator(connection), 'POST', `${pathOf(name)}/clone`, body);
      print(connection.isJson, tenant, table([tenant], tenantFields));
    },
  );
  runs(
    withSettings(tenants.command('update <name>'))
      .description('change its limits, labels or number of members')
      .option('--remove-label <name>', 'may be repeated', repeated),
    'quorate tenants update acme --requests-per-second 500 --quota-bytes none',
    async (connection, name: string, flags: Settings & { removeLabel?: readonly string[] }) => {
      const removed = (flags.removeLabel ?? []).map((one) => [one, null]);
      const { labels, ...patch } = bodyOf(flags, flags.label ?? []);
      const all = { ...Object.fromEntries(removed), ...labels };
      await change(connection, name, {
        ...patch,
        ...(Object.keys(all).length > 0 ? { labels: all } : {}),
      });
    },
  );
  runs(
    tenants.command('suspend <name>').description('refuse its clients, and keep its data'),
    'quorate tenants suspend acme',
    (connection, name: string) => change(connection, name, { state: 'suspended' }),
  );
  runs(
    tenants.command('resume <name>').description('serve its clients again'),
    'quorate tenants resume acme',
    (connection, name: string) => change(connection, name, { state: 'active' }),
  );
  runs(
    tenants
      .command('delete <name>')
      .description('delete a tenant; it can be brought back for some days')
      .option('--purge', 'wipe the data at once, for good'),
    'quorate tenants delete acme',
    async (connection, name: string, { purge }: { purge?: true }) => {
      const path = `${pathOf(name)}${purge ? '?purge=1' : ''}`;
      const tenant = await ask(ofOperator(connection), 'DELETE', path);
      if (!purge) print(connection.isJson, tenant, table([tenant], ['id', 'purge_at']));
    },
  );
  runs(
    tenants.command('undelete <name> <id>').description('bring back the tenant with that id'),
    'quorate tenants undelete acme acme',
    async (connection, name: string, id: string) => {
      const path = `${pathOf(name)}/undelete`;
      const tenant = await ask(ofOperator(connection), 'POST', path, { id });
      print(connection.isJson, tenant, table([tenant], tenantFields));
    },
  );
}
