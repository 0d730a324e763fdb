/**
 * etcd's flags that stand for a setting or for an option of the gRPC bridge, and those that tune what
 * Quorate does not have. Its other flags are refused (unsupported-flags.ts). As in etcd, flags can
 * also come from the environment or from a configuration file.
 */

import { type Command, Option } from 'commander';
import type { BridgeFlags } from '../../etcd/node/bridge/options.ts';
import { readConfigFile } from './etcd-config-file.ts';
import { isProtection, verdictOn } from './unsupported-flags.ts';

/** Maps each etcd flag to the variable that it overrides. */
const settings = {
  '--quota-backend-bytes': 'QUOTA_BYTES',
  '--max-request-bytes': 'MAX_REQUEST_BYTES',
  '--auto-compaction-mode': 'AUTO_COMPACTION_MODE',
  '--auto-compaction-retention': 'AUTO_COMPACTION_RETENTION',
} as const;

/**
 * Adds the flag to a variable's name for an error message, because the value may have come from
 * either.
 */
export function withFlag(variable: string): string {
  const [flag] =
    Object.entries(settings).find(([, name]) => variable.replace(/^QUORATE_/, '') === name) ?? [];
  return flag ? `${variable} (${flag})` : variable;
}

const keepAliveFlags = [
  '--grpc-keepalive-interval',
  '--grpc-keepalive-timeout',
  '--grpc-keepalive-min-time',
] as const;

/** The bridge has flags of the same names. */
const bridgeFlags = [
  '--watch-progress-notify-interval',
  '--snapshot-format',
  '--max-connections',
  ...keepAliveFlags,
] as const;

export const ignoredFlags = [
  '--backend-batch-interval',
  '--backend-batch-limit',
  '--election-timeout',
  '--enable-pprof',
  '--enable-v2',
  '--experimental-initial-corrupt-check',
  '--feature-gates',
  '--heartbeat-interval',
  '--initial-election-tick-advance',
  '--log-level',
  '--log-outputs',
  '--logger',
  '--max-snapshots',
  '--max-wals',
  '--metrics',
  '--pre-vote',
  '--snapshot-count',
  '--strict-reconfig-check',
  '--wal-dir',
] as const;

/** The name in etcd 3.4 and 3.5, which kubeadm uses for those versions. */
const oldNotifyFlag = '--experimental-watch-progress-notify-interval';

export function defineEtcdFlags(command: Command): void {
  command
    .option(
      '--config-file <file>',
      'etcd’s YAML configuration file; other etcd flags and ETCD_* variables are then ignored',
    )
    .option(
      '--listen-metrics-urls <urls>',
      'comma-separated URLs to serve /metrics, /health, /livez and /readyz on, without a token',
    )
    .option('--log-format <format>', 'console (the default) or json')
    .option('--tls-min-version <version>', 'TLS1.2 (the default) or TLS1.3')
    .option('--cipher-suites <names>', 'comma-separated TLS 1.2 cipher suites, named as in etcd')
    .addOption(new Option(`${oldNotifyFlag} <time>`).hideHelp());
  for (const [flag, variable] of Object.entries(settings))
    command.option(`${flag} <value>`, `overrides QUORATE_${variable}`);
  command.option(
    `${bridgeFlags[0]} <time>`,
    'interval between progress notifications on idle gRPC watches (default: 10m)',
  );
  command.addOption(
    new Option(
      '--snapshot-format <format>',
      'file format for etcdctl snapshot save (default: quorate)',
    ).choices(['quorate', 'etcd']),
  );
  command.option(
    '--max-connections <count>',
    'maximum connections at each address of --listen-client-urls (default: 20000)',
  );
  for (const flag of keepAliveFlags) command.option(`${flag} <time>`, 'see quorate bridge --help');
  for (const flag of ignoredFlags) command.addOption(new Option(`${flag} [value]`).hideHelp());
}

type Values = Readonly<Record<string, unknown>>;

const flagValue = (flag: string, values: Values) => values[new Option(flag).attributeName()];

/** A configuration file does not replace these flags, because etcd does not have them. */
const ownFlags: readonly string[] = [
  '--config-file',
  '--snapshot-format',
  '--client-cert-tenant',
  '--max-connections',
];

const variableOf = (flag = '') => `ETCD_${flag.slice(2).replaceAll('-', '_').toUpperCase()}`;

/**
 * The flags that take effect. A configuration file replaces both the command line and the
 * environment. Without one, a cluster node takes the flags that are not given from the environment.
 * Throws if a security setting would have no effect.
 */
export function effectiveFlags(
  command: Command,
  env: NodeJS.ProcessEnv,
): { readonly flags: Values; readonly warnings: readonly string[] } {
  const flags: Values = command.opts();
  const risky = riskyVariables(env);
  const all = command.options.map(({ long = '' }) => long);
  const path = flags.configFile ?? env.ETCD_CONFIG_FILE;
  if (path) {
    const file = readConfigFile(String(path), command);
    const own = ownFlags.filter((flag) => flagValue(flag, flags) !== undefined);
    const replaced = [
      ...all.filter((flag) => flagValue(flag, flags) !== undefined && !own.includes(flag)),
      ...all.map(variableOf).filter((name) => env[name] && name !== 'ETCD_CONFIG_FILE'),
    ];
    const kept = own.map((flag) => [new Option(flag).attributeName(), flagValue(flag, flags)]);
    const effective = { ...file.flags, ...Object.fromEntries(kept) };
    const remedy = (flag: string) =>
      ownFlags.includes(flag) ? `pass ${flag} instead` : `move the setting into ${path}`;
    for (const flag of all) {
      refuseLost(flag, flag, flagValue(flag, flags), effective, remedy(flag));
      refuseLost(variableOf(flag), flag, env[variableOf(flag)], effective, remedy(flag));
    }
    return {
      flags: effective,
      warnings: [
        ...listing(`Ignoring flags and variables, because ${path} replaces them`, replaced),
        ...listing(`Ignoring settings in ${path} that have no effect in Quorate`, file.ignored),
      ],
    };
  }
  // Released versions ignore these variables, so one that was left behind must not act after an upgrade.
  const options = command.options.filter(
    ({ long }) => long !== '--force-new-cluster' && long !== '--max-connections',
  );
  if (!(flags.initialCluster ?? env.ETCD_INITIAL_CLUSTER)) {
    for (const flag of all.filter((flag) => flagValue(flag, flags) === undefined)) {
      const remedy = `a standalone server reads only flags, so pass ${flag} instead`;
      refuseLost(variableOf(flag), flag, env[variableOf(flag)], flags, remedy);
    }
    const unread = options
      .filter((option) => flags[option.attributeName()] === undefined)
      .map(({ long }) => variableOf(long))
      .filter((name) => env[name]);
    const heading = 'Ignoring variables that only a cluster node reads; pass them as flags instead';
    return { flags, warnings: [...listing(heading, unread), ...risky] };
  }
  const named = options.flatMap((option) => {
    const value = env[variableOf(option.long)];
    return value ? [[option.attributeName(), value]] : [];
  });
  return { flags: { ...Object.fromEntries(named), ...flags }, warnings: risky };
}

/** Throws if `value`, which was given under `name`, protects the server but is not among the flags that take effect. */
function refuseLost(name: string, flag: string, value: unknown, effective: Values, remedy: string) {
  const isInEffect = String(flagValue(flag, effective)) === String(value);
  if (!isInEffect && isProtection(flag.slice(2), value, effective))
    throw new Error(`${name} is a security setting that would have no effect; ${remedy}`);
}

const listing = (heading: string, names: readonly string[]) =>
  names.length > 0 ? [`${heading}: ${names.join(' ')}`] : [];

/** Returns warnings for the variables of unsupported flags. Throws for a security setting. */
function riskyVariables(env: NodeJS.ProcessEnv): string[] {
  return Object.entries(env).flatMap(([name, value]) => {
    if (!name.startsWith('ETCD_') || !value) return [];
    const verdict = verdictOn(name.slice(5).replaceAll('_', '-').toLowerCase(), value);
    if (verdict?.protects) throw new Error(`Quorate does not support ${name}. ${verdict.advice}`);
    return verdict?.isSafeToDrop === false
      ? [`Ignoring ${name}, which Quorate does not support. ${verdict.advice}`]
      : [];
  });
}

/** Returns the variables that flags override. In etcd, 0 selects the default. */
export function settingsIn(values: Values): Record<string, string> {
  const named = Object.entries(settings).flatMap(([flag, variable]) => {
    const value = flagValue(flag, values);
    return value === undefined ? [] : [[variable, value === '0' ? '' : String(value)]];
  });
  return Object.fromEntries(named);
}

/** Returns those flags of the bridge that are given. */
export function bridgeFlagsIn(values: Values): BridgeFlags {
  const given = bridgeFlags.flatMap((flag) => {
    const value = bridgeValue(flag, values);
    return value === undefined ? [] : [[new Option(flag).attributeName(), String(value)]];
  });
  return Object.fromEntries(given);
}

export const firstBridgeFlagIn = (values: Values) =>
  bridgeFlags.find((flag) => bridgeValue(flag, values) !== undefined);

function bridgeValue(flag: string, values: Values): unknown {
  const old = flag === bridgeFlags[0] ? flagValue(oldNotifyFlag, values) : undefined;
  return flagValue(flag, values) ?? old;
}

export function ignoredFlagWarnings(values: Values): string[] {
  const ignored = ignoredFlags.filter((flag) => flagValue(flag, values) !== undefined);
  const hasTimeout = ignored.some((flag) => /^--(election-timeout|heartbeat-interval)$/.test(flag));
  return [
    ...listing('Ignoring etcd flags that have no effect in Quorate', ignored),
    ...(hasTimeout ? ['Raft timeouts need no tuning: they adapt to slow disks and links.'] : []),
  ];
}
