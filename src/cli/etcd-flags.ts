/**
 * etcd's flags that stand for a setting or for an option of the gRPC bridge, and those that tune what
 * Quorate does not have. Flags that would protect something, such as --auto-tls, stay unknown and are
 * refused.
 */
import { type Command, Option } from 'commander';

/** etcd's flag, and the variable that it stands for. */
const settings = {
  '--quota-backend-bytes': 'QUOTA_BYTES',
  '--auto-compaction-mode': 'AUTO_COMPACTION_MODE',
  '--auto-compaction-retention': 'AUTO_COMPACTION_RETENTION',
} as const;

/** The bridge knows them by the same names. */
const ofBridge = [
  '--watch-progress-notify-interval',
  '--grpc-keepalive-interval',
  '--grpc-keepalive-timeout',
  '--grpc-keepalive-min-time',
] as const;

const withoutMeaning = [
  '--backend-batch-interval',
  '--backend-batch-limit',
  '--election-timeout',
  '--enable-pprof',
  '--enable-v2',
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

export function defineEtcdFlags(command: Command): void {
  for (const [flag, variable] of Object.entries(settings))
    command.option(`${flag} <value>`, `overrides ${variable}`);
  command.option(
    `${ofBridge[0]} <time>`,
    'interval between progress notifications on idle gRPC watches (default: 10m)',
  );
  for (const flag of ofBridge.slice(1))
    command.option(`${flag} <time>`, 'see quorate bridge --help');
  for (const flag of withoutMeaning) command.addOption(new Option(`${flag} [value]`).hideHelp());
}

type Values = Readonly<Record<string, unknown>>;

const given = (flag: string, values: Values) => values[new Option(flag).attributeName()];

/** The variables that are set by flags. 0 is etcd's word for a default. */
export function settingsIn(values: Values): Record<string, string> {
  const named = Object.entries(settings).flatMap(([flag, variable]) => {
    const value = given(flag, values);
    return value === undefined ? [] : [[variable, value === '0' ? '' : String(value)]];
  });
  return Object.fromEntries(named);
}

/** Arguments for the bridge. */
export function bridgeFlagsIn(values: Values): string[] {
  return ofBridge.flatMap((flag) => {
    const value = given(flag, values);
    return value === undefined ? [] : [flag, String(value)];
  });
}

export function meaninglessIn(values: Values): string[] {
  return withoutMeaning.filter((flag) => given(flag, values) !== undefined);
}
