/** The command line of `npm run bench`, parsed once into resolved options. */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { type ContenderName, contenderNames, protocolOf } from '../contenders/contender.ts';

export interface BesideOptions {
  readonly checkouts: readonly string[];
  readonly only: readonly ContenderName[];
  readonly clients: readonly number[];
  /** The requests per second of an open loop after the rounds. 0 skips it. */
  readonly rate: number;
  /** The duration of all rounds together. */
  readonly seconds: number;
}

export interface Options {
  readonly only: readonly ContenderName[];
  readonly clients: readonly number[];
  /**
   * The duration of one measurement. It is shortened if the first round would exceed the budget.
   */
  readonly seconds: number;
  /** The number of measurements whose median is reported. */
  readonly rounds: number;
  /** The duration of the cost ledger's idle part. 0 skips it. */
  readonly idleSeconds: number;
  readonly ledger: boolean;
  /** Measures only the rows that a put writes over its lifetime. */
  readonly putLifetimeOnly: boolean;
  /** If set, the benchmark only compares packed rows with tables. */
  readonly forms: { readonly beside: string | null; readonly tasks: RegExp } | null;
  /** The comparison with another checkout, or null. */
  readonly beside: BesideOptions | null;
  /** Also print the Markdown tables for the documentation. */
  readonly docs: boolean;
  /** The numbers of watchers for the fan-out measurement. An empty list skips it. */
  readonly watchers: readonly number[];
  /** The open loop's requests per second. 0 skips it. */
  readonly rate: number;
  /** The number of rounds of the tasks on a large tenant. 0 skips them. */
  readonly largeRounds: number;
  /** The number of connections that gRPC clients share, or null for one per client. */
  readonly grpcConnections: number | null;
  /** A file that receives the JSON lines in addition to standard output. */
  readonly jsonFile: string | null;
  /** After the first round, measurements that would exceed this total time are skipped. */
  readonly budgetSeconds: number;
}

export const usage = `npm run bench -- [options]
  --only quorate,worker,plain,etcd  contenders to measure (default: these, nodes, etcd-nodes, bridge and
                             etcd-grpc). Others: shared, token, user, single, single-shared, etcd-single,
                             local-nodes, shared-nodes, grpc-nodes, and canned,
                             which shows what the load generator can do
  --clients 1,16,64,256      numbers of concurrent clients
  --seconds 2                length of one measurement
  --rounds 3                 measurements of which the median counts
  --idle 30                  seconds of rest in the cost ledger (0: leave it out)
  --no-ledger                throughput only
  --ledger-only              cost ledger only
  --ledger                   only the rows that a put writes in its whole life
  --beside DIR               only compare CPU time and throughput with the checkout in DIR (run npm ci there
                             first); defaults to --only quorate --clients 1,64 --rate 0 --budget 160. Repeat it
                             for more checkouts, and add etcd or etcd-nodes to --only to compare with etcd
  --docs                     the throughput, latency and watch tables of docs/reference/benchmarks.md,
                             as Markdown; add --beside DIR to include that comparison
  --forms                    only compare storage tasks with the checkout in --beside DIR (default: this
                             one, which shows the noise)
  --tasks REGEX              with --forms: only the tasks of that name
  --watchers 1,100,1000,10000  watchers that hear of one put (0: leave it out)
  --rate 1000                requests a second that leave whatever is answered (0: leave it out)
  --no-large                 without the tasks on much data
  --large-only               only these, beside etcd, and as many rounds as of other measurements
  --fan-out-only             only that
  --no-grpc                  without bridge and etcd-grpc
  --grpc-only                throughput of these, of quorate's JSON, and of canned only
  --grpc-connections N       connections that all clients of one share (default: one for each)
  --json FILE                write the JSON lines to a file as well
  --budget 285               seconds after which remaining rounds are left out
  --quick                    --only quorate,worker,etcd --clients 1,64 --seconds 1 --rounds 1 --idle 5
                             --watchers 1,100 --rate 0 --no-large
  --help`;

const quickContenders: readonly ContenderName[] = ['quorate', 'worker', 'etcd'];
const defaultContenders: readonly ContenderName[] = [
  ...(['quorate', 'worker', 'plain', 'etcd', 'nodes', 'etcd-nodes'] as const),
  ...(['bridge', 'etcd-grpc'] as const),
];
const besideDefaults = { clients: '1,64', budget: '160' };

/** The options that `--docs` implies. Options on the command line take precedence. */
const docsArgs = [
  ...[
    '--only',
    contenderNames
      .filter((name) => !['canned', 'shared-nodes', 'grpc-nodes'].includes(name))
      .join(),
  ],
  ...['--clients', '1,64,256', '--seconds', '1', '--watchers', '1000,10000'],
  ...['--no-ledger', '--no-large', '--budget', '435'],
];

/** Returns null for `--help`. Throws if an option is invalid. */
export function parseOptions(args: string[]): Options | null {
  const { values } = parseArgs({
    args: args.includes('--docs') ? [...docsArgs, ...args] : args,
    options: {
      only: { type: 'string' },
      clients: { type: 'string' },
      seconds: { type: 'string' },
      rounds: { type: 'string' },
      idle: { type: 'string' },
      'no-ledger': { type: 'boolean', default: false },
      ledger: { type: 'boolean', default: false },
      'ledger-only': { type: 'boolean', default: false },
      forms: { type: 'boolean', default: false },
      beside: { type: 'string', multiple: true },
      docs: { type: 'boolean', default: false },
      tasks: { type: 'string', default: '' },
      watchers: { type: 'string' },
      rate: { type: 'string' },
      'no-large': { type: 'boolean', default: false },
      'large-only': { type: 'boolean', default: false },
      'fan-out-only': { type: 'boolean', default: false },
      'no-grpc': { type: 'boolean', default: false },
      'grpc-only': { type: 'boolean', default: false },
      'grpc-connections': { type: 'string' },
      json: { type: 'string' },
      budget: { type: 'string' },
      quick: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) return null;
  const defaults = values.quick
    ? { clients: '1,64', seconds: '1', rounds: '1', idle: '5', watchers: '1,100', rate: '0' }
    : {
        clients: '1,16,64,256',
        seconds: '2',
        rounds: '3',
        idle: '30',
        watchers: '1,100,1000,10000',
        rate: '1000',
      };
  const connections = values['grpc-connections'];
  const { 'large-only': isLargeOnly } = values;
  const isThroughputWanted = !['ledger-only', 'fan-out-only', 'grpc-only', 'large-only'].some(
    (part) => values[part as 'ledger-only'],
  );
  const skipsLarge = values.quick || values['no-large'];
  const rounds = positive('rounds', values.rounds ?? defaults.rounds);
  const isThroughputOnly = values['no-ledger'] || values['grpc-only'] || isLargeOnly;
  // npm runs scripts in the repository's root, and saves the caller's directory in INIT_CWD.
  const checkouts = values.beside?.map((path) => resolve(process.env.INIT_CWD ?? '.', path));
  const beside =
    checkouts && !values.forms
      ? besideOf(checkouts, values.docs ? { budget: '120' } : values)
      : null;
  return {
    only: beside && !values.docs ? [] : contendersOf(values),
    clients:
      values['ledger-only'] || values['fan-out-only'] || isLargeOnly
        ? []
        : clientCounts(values.clients ?? defaults.clients),
    seconds: positive('seconds', values.seconds ?? defaults.seconds),
    rounds,
    idleSeconds: wholeNumber('idle', values.idle ?? defaults.idle),
    ledger: !isThroughputOnly && !values['fan-out-only'],
    putLifetimeOnly: values.ledger,
    forms: values.forms
      ? { beside: checkouts?.[0] ?? null, tasks: new RegExp(values.tasks) }
      : null,
    beside,
    docs: values.docs,
    watchers:
      values['ledger-only'] || values['grpc-only'] || isLargeOnly
        ? []
        : (values.watchers ?? defaults.watchers)
            .split(',')
            .map((text) => wholeNumber('watchers', text))
            .filter((count) => count > 0),
    rate: isThroughputWanted ? wholeNumber('rate', values.rate ?? defaults.rate) : 0,
    largeRounds: isLargeOnly ? rounds : Number(isThroughputWanted && !skipsLarge),
    grpcConnections: connections === undefined ? null : positive('grpc-connections', connections),
    jsonFile: values.json ?? null,
    budgetSeconds: positive('budget', values.budget ?? '285'),
  };
}

function besideOf(
  checkouts: readonly string[],
  values: Partial<Record<'only' | 'clients' | 'rate' | 'budget', string | undefined>>,
): BesideOptions {
  return {
    checkouts,
    rate: wholeNumber('rate', values.rate ?? '0'),
    only: (values.only ?? 'quorate').split(',').map(parseContender),
    clients: clientCounts(values.clients ?? besideDefaults.clients),
    seconds: positive('budget', values.budget ?? besideDefaults.budget),
  };
}

function clientCounts(list: string): number[] {
  return list.split(',').map((text) => positive('clients', text));
}

/**
 * Returns the contenders of `--only`. `--no-grpc` and the parts that send no gRPC requests exclude
 * the gRPC contenders.
 */
function contendersOf(values: {
  only?: string | undefined;
  'ledger-only': boolean;
  'fan-out-only': boolean;
  'no-grpc': boolean;
  'grpc-only': boolean;
  'large-only': boolean;
  quick: boolean;
}): ContenderName[] {
  if (values['ledger-only']) return ['quorate'];
  if (values['grpc-only']) return ['quorate', 'bridge', 'etcd-grpc', 'canned'];
  if (values['large-only']) return ['quorate', 'etcd'];
  const names =
    values.only?.split(',').map(parseContender) ??
    (values.quick ? quickContenders : defaultContenders);
  const isJsonOnly = values['no-grpc'] || values['fan-out-only'];
  return names.filter((name) => !isJsonOnly || protocolOf[name] === 'json');
}

function parseContender(text: string): ContenderName {
  const name = contenderNames.find((known) => known === text);
  if (name === undefined) throw new Error(`--only: "${text}" is none of ${contenderNames}`);
  return name;
}

function positive(option: string, text: string): number {
  const number = wholeNumber(option, text);
  if (number === 0) throw new Error(`--${option}: must be more than 0`);
  return number;
}

function wholeNumber(option: string, text: string): number {
  if (!/^[0-9]{1,6}$/.test(text)) throw new Error(`--${option}: "${text}" is not a whole number`);
  return Number(text);
}
