/** The commands of `quorate tenants` that create a tenant or change its settings. */
import { type Command, InvalidArgumentError, Option } from 'commander';
import { mapSettings, settingList } from '../../../src/common/settings/tenant-settings.ts';
import { finishedClone } from '../clone.ts';
import type { Connection } from '../connection.ts';
import { integer, regionList, repeated, warn } from '../flags.ts';
import { momentHelp } from '../history.ts';
import { print, table } from '../output.ts';
import { adminEndpoint, adminTimeoutMs, type Json, requestJson, tenantPath } from '../requests.ts';
import { defineAction } from '../run.ts';

import { createdFields, printSettled, tenantFields } from './print.ts';

/** The flags that `create` and `update` share. */
interface Settings extends Json {
  readonly label?: readonly string[];
}

const parsers = { integer, limit, text: String, regions: regionList, labels: repeated };

function withSettings(command: Command): Command {
  for (const { flags, syntax } of settingList)
    for (const [flag, help] of Object.entries(flags))
      if (syntax === 'boolean') command.option(flag, help);
      else command.option(flag, help, parsers[syntax] as (text: string) => unknown);
  return command;
}

function limit(text: string): number | 'none' {
  if (text === 'none') return text;
  if (/^\d{1,16}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('Expected a whole number or "none".');
}

interface CloneFlags {
  readonly at?: string;
  readonly label?: readonly string[];
}

function labelsIn(texts: readonly string[]): Readonly<Record<string, string>> {
  const pairs = texts.map((item) => {
    const [name, value] = item.split(/=(.*)/s, 2);
    if (value === undefined) throw new Error(`invalid label ${item}: expected name=value`);
    return [name, value] as const;
  });
  return Object.fromEntries(pairs);
}

function bodyOf(settings: Settings, labels: readonly string[]) {
  return {
    ...mapSettings(({ name, syntax }) => {
      const value = settings[name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())];
      return value === (syntax === 'limit' ? 'none' : 'default') ? null : value;
    }),
    ...(labels.length > 0 ? { labels: labelsIn(labels) } : {}),
  };
}

interface CreateFlags extends Settings {
  readonly regions?: readonly string[];
  readonly adopt?: true;
  readonly ifNotExists?: true;
}

interface UpdateFlags extends Settings {
  readonly removeLabel?: readonly string[];
}

/** Waits for the replicas and local reads that a request has set, and prints the tenant. Returns the exit code. */
function printWithReads(connection: Connection, tenant: Json) {
  if (typeof tenant.warning === 'string') warn(tenant.warning);
  const shortfall = `The settings of ${tenant.name} are saved, but have not taken effect yet`;
  return printSettled(connection, tenant, shortfall);
}

const setsReads = ({ replicas, localReads }: Settings) => (replicas ?? localReads) !== undefined;

async function change(connection: Connection, name: string, patch: object) {
  const tenant = await requestJson(adminEndpoint(connection), 'PATCH', tenantPath(name), patch);
  print(connection.isJson, tenant, table([tenant], tenantFields));
  if (
    typeof tenant.warning === 'string' &&
    ['regions', 'history', 'size'].some((field) => field in patch)
  )
    warn(tenant.warning);
  if (tenant.move && !connection.isJson)
    console.error(`to follow the move, run: quorate tenants get ${name}`);
}

async function createNew(connection: Connection, name: string, body: object): Promise<Json> {
  const { calls, timeoutMs = adminTimeoutMs } = adminEndpoint(connection);
  const headers = { 'kv-creation-key': crypto.randomUUID() };
  const response = await calls.open(
    { method: 'PUT', path: tenantPath(name), kind: 'write', headers, body: JSON.stringify(body) },
    AbortSignal.timeout(timeoutMs),
  );
  return (await response.json()) as Json;
}

export function defineCreate(tenants: Command): void {
  defineAction(
    withSettings(tenants.command('create <name>'))
      .description('create a tenant, and print it with the ID to save; fails if it exists')
      .option(
        '--region, --regions <list>',
        'a region for each member, like weur,eeur,enam; the leader runs in the first one',
        regionList,
      )
      .addOption(
        new Option('--jurisdiction <name>', 'keep the tenant’s data in this jurisdiction').choices([
          'eu',
          'us',
          'fedramp',
        ]),
      )
      .option('--adopt', 'register a tenant that was created implicitly, keeping its data')
      .option('--if-not-exists', 'also succeed if the tenant exists with the same settings')
      // `--label a=1 b=2` means two labels, because no tenant can be named b=2.
      .allowExcessArguments(),
    'quorate tenants create acme --size 3 --label plan=gold',
    async (connection, name: string, flags: CreateFlags, { args }: Command) => {
      const regions = flags.regions?.length ? flags.regions : undefined;
      const labels = [...(flags.label ?? []), ...args.slice(1)];
      const body = { labels: {}, ...bodyOf(flags, labels), regions, adopt: flags.adopt };
      const tenant = flags.ifNotExists
        ? await requestJson(adminEndpoint(connection), 'PUT', tenantPath(name), body)
        : await createNew(connection, name, body);
      if (setsReads(flags)) return printWithReads(connection, tenant);
      if (typeof tenant.warning === 'string') warn(tenant.warning);
      print(connection.isJson, tenant, table([tenant], createdFields));
      return 0;
    },
  );
}

export function defineClone(tenants: Command): void {
  defineAction(
    tenants
      .command('clone <name> <new-name>')
      .description('create a tenant with a copy of another tenant’s keys')
      .option('--at <time>', `copy the keys as of ${momentHelp}`)
      .option('--label <name=value>', 'add a label (repeatable)', repeated),
    'quorate tenants clone acme acme-yesterday --at 1d',
    async (connection, name: string, as: string, { at, label = [] }: CloneFlags) => {
      const body = { as, at, labels: labelsIn(label) };
      const client = adminEndpoint(connection);
      const initial = await requestJson(
        { ...client, waits: true },
        'POST',
        `${tenantPath(name)}/clone`,
        body,
      );
      if (typeof initial.warning === 'string') warn(initial.warning);
      const tenant = await finishedClone(client, tenantPath(as), initial);
      return printSettled(connection, tenant, `${as} has all the keys, but it still lacks members`);
    },
  );
}

export function defineUpdate(tenants: Command): void {
  defineAction(
    withSettings(tenants.command('update <name>'))
      .description('change a tenant’s limits, labels, regions, replicas or number of members')
      .option(
        '--region, --regions <list>',
        'move the tenant to these regions, like weur,eeur,enam; the leader runs in the first one; "none" clears the setting',
        regionList,
      )
      .option('--remove-label <name>', 'remove a label (repeatable)', repeated),
    'quorate tenants update acme --requests-per-second 500 --quota-bytes none',
    async (connection, name: string, flags: UpdateFlags) => {
      const removed = (flags.removeLabel ?? []).map((item) => [item, null]);
      const { labels, ...patch } = bodyOf(flags, flags.label ?? []);
      const all = { ...Object.fromEntries(removed), ...labels };
      const body = {
        ...patch,
        ...(Object.keys(all).length > 0 ? { labels: all } : {}),
      };
      if (!setsReads(flags)) return change(connection, name, body);
      const tenant = await requestJson(adminEndpoint(connection), 'PATCH', tenantPath(name), body);
      return printWithReads(connection, tenant);
    },
  );
}

export function defineSuspend(tenants: Command): void {
  defineAction(
    tenants.command('suspend <name>').description('reject a tenant’s requests, but keep its data'),
    'quorate tenants suspend acme',
    (connection, name: string) => change(connection, name, { state: 'suspended' }),
  );
}

export function defineResume(tenants: Command): void {
  defineAction(
    tenants.command('resume <name>').description('resume a suspended tenant'),
    'quorate tenants resume acme',
    (connection, name: string) => change(connection, name, { state: 'active' }),
  );
}
