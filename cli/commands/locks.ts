/**
 * `quorate lock` and `quorate elect` run a command while holding a lock, as etcdctl does. Without a
 * command, they hold the lock until they are stopped. `quorate locks` lists the holders, and
 * `quorate unlock` takes a lock from its holder.
 */

import { once } from 'node:events';
import { constants } from 'node:os';
import type { Command } from 'commander';
import type { Key } from '../../client/index.ts';
import { inPath } from '../../client/keys/item.ts';
import { acquire, Lock } from '../../client/locks/lock.ts';
import { queryOf, rangeQuery } from '../../client/transport/query.ts';
import type { Duration } from '../../client/util/time.ts';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { decodeArgument } from './arguments.ts';
import type { Connection } from './connection.ts';
import { duration, warn } from './flags.ts';
import { print, table } from './output.ts';
import { ProcessTree } from './processes.ts';
import { requestJson } from './requests.ts';
import { defineAction } from './run.ts';

interface Flags {
  readonly ttl?: Duration;
  readonly wait?: Duration;
  readonly anyName?: true;
}

/** After this time, a terminal shows that the command is waiting for the lock. */
const waitNoticeMs = 1_000;

/** Signals that would otherwise kill this process and leave the command running without the lock. */
const stopSignals = (
  'SIGINT SIGTERM SIGHUP SIGQUIT SIGBREAK SIGUSR1 SIGUSR2 SIGALRM SIGVTALRM SIGPROF SIGXCPU SIGABRT ' +
  'SIGIO SIGPWR SIGSTKFLT'
)
  .split(' ')
  .filter((name): name is NodeJS.Signals => name in constants.signals);

export function defineLocks(program: Command): void {
  const common = (command: Command) =>
    command
      .option(
        '--ttl <time>',
        'time until the lock expires if its holder crashes (default: 30s)',
        duration,
      )
      .option('--wait <time>', 'how long to wait for the lock (default: no limit)', duration)
      .option(
        '--any-name',
        "allow a name without the segment locks/, such as one that etcd's clients share",
      )
      .addHelpText(
        'after',
        '\nThe command gets three environment variables:' +
          '\n  QUORATE_LOCK        for the JavaScript client: the handle for db.heldLock(), as\n                      JSON' +
          '\n  QUORATE_FENCE       for writes over HTTP: a write with this value in its\n                      KV-Fence header succeeds only while you hold the lock' +
          '\n  QUORATE_LOCK_TOKEN  for writes to other systems: a fencing token, which is\n                      a number that grows with each new holder' +
          '\n\nIf the lock cannot be renewed or quorate receives a signal, the command and its\nchild processes receive SIGTERM. quorate releases the lock once they have all' +
          '\nexited, and returns the exit code of the command.\n\nIf there is no command to run, quorate prints the fencing token and holds the\nlock until you stop it.',
      );
  defineAction(
    common(program.command('lock <name> [command...]')).description(
      'run a command while holding a lock',
    ),
    'quorate lock locks/nightly --wait 5m -- ./report.sh',
    (connection, name: string, command: string[], flags: Flags) =>
      hold(connection, 'locks', name, '', command, flags),
  );
  defineAction(
    common(
      program
        .command('elect <name> [value] [command...]')
        .description('win an election and run a command; with only a name, show the current winner')
        .addHelpText(
          'after',
          '\nAn election is a lock whose holder publishes a value, such as its hostname.',
        ),
    ),
    'quorate elect locks/scheduler "$HOSTNAME" -- ./schedule.sh',
    elect,
  );
  defineAction(
    program
      .command('locks')
      .argument('[prefix]', '', decodeArgument)
      .description('list locks and elections, with their holders and waiters'),
    'quorate locks',
    listLocks,
  );
  defineAction(
    program
      .command('unlock <name>')
      .description('release a lock that another client holds, or force a leader to resign')
      .addHelpText(
        'after',
        "\nThe holder's fenced writes fail at once, but its other work continues until its\nnext renewal. An ordinary key that blocks the lock is never deleted.",
      ),
    'quorate unlock locks/nightly',
    unlock,
  );
}

async function unlock(connection: Connection, name: string): Promise<number> {
  const path = `/v1/locks/${inPath(name, 'a name')}`;
  const { token, owner } = await requestJson(connection, 'GET', path);
  if (token === undefined) {
    console.error(`nobody holds the lock ${name}`);
    return 1;
  }
  await requestJson(connection, 'DELETE', path, undefined, { 'if-match': `"${token}"` });
  const released = { name, owner, token };
  print(connection.isJson, released, table([released], ['name', 'owner', 'token']));
  return 0;
}

async function listLocks(connection: Connection, prefix: Key | undefined): Promise<void> {
  const locks: V1['locks']['locks'] = [];
  for (let cursor: string | null | undefined; cursor !== null;) {
    const query = `${rangeQuery({ prefix: prefix ?? '' })}&${queryOf({ limit: 1_000, cursor })}`;
    const page = await requestJson<V1['locks']>(connection, 'GET', `/v1/locks?${query}`);
    locks.push(...page.locks);
    cursor = page.next_cursor;
  }
  const fields = ['name', 'owner', 'since', 'expires_in', 'waiting', 'blocked_by'];
  const rows = locks.map((lock) => ({ ...lock, blocked_by: lock.blocked_by?.key }));
  print(connection.isJson, { locks }, table(rows, fields));
}

function elect(
  connection: Connection,
  name: string,
  value: string | undefined,
  command: readonly string[],
  flags: Flags,
): Promise<number> {
  if (value === undefined) {
    if (flags.ttl || flags.wait)
      warn('--ttl and --wait are ignored: without a value, elect only prints the leader');
    return leader(connection, name);
  }
  if (process.argv.at(-command.length - 2) === '--' && !value.startsWith('-'))
    warn(`${value} is the leader's value, not a command; use quorate elect NAME VALUE -- COMMAND`);
  return hold(connection, 'elections', name, value, command, flags);
}

async function leader({ db, isJson }: Connection, name: string): Promise<number> {
  const current = await db.elect(name, '').leader();
  if (isJson) console.log(JSON.stringify(current));
  else if (current !== null) console.log(current.value);
  else console.error(`the election ${name} has no leader`);
  return current === null ? 1 : 0;
}

async function hold(
  { calls, timeoutMs }: Connection,
  kind: 'locks' | 'elections',
  name: string,
  owner: string,
  command: readonly string[],
  flags: Flags,
): Promise<number> {
  if (timeoutMs !== undefined && flags.wait === undefined)
    warn('--timeout does not limit the wait for a lock; use --wait');
  const stop = new AbortController();
  let stoppedBy: NodeJS.Signals | null = null;
  for (const signal of stopSignals)
    process.on(signal, () => {
      stoppedBy = signal;
      stop.abort();
    });
  let lock: Lock;
  const noticeTimer = setTimeout(() => {
    if (process.stderr.isTTY) console.error(`waiting for the lock ${name}`);
  }, waitNoticeMs);
  try {
    lock = await acquire(calls, kind, name, { ...flags, owner, signal: stop.signal });
  } catch (error) {
    if (stoppedBy !== null) return exitCodeOfSignal(stoppedBy);
    throw error;
  } finally {
    clearTimeout(noticeTimer);
  }
  lock.signal.addEventListener('abort', () => {
    if (stoppedBy === null)
      console.error('stopping: the lock could not be renewed in time and may have expired');
  });
  try {
    if (command.length > 0) return await run(lock, command);
    console.log(lock.token);
    if (!lock.signal.aborted) await once(lock.signal, 'abort');
    return stoppedBy === null ? 4 : 0;
  } finally {
    await lock.release();
  }
}

/**
 * `lock.signal` is aborted when the lock may be lost, and when this process receives a stop signal.
 */
async function run(lock: Lock, [program = '', ...args]: readonly string[]): Promise<number> {
  const env = {
    ...process.env,
    QUORATE_LOCK: JSON.stringify(Lock.handleOf(lock)),
    QUORATE_LOCK_TOKEN: String(lock.token),
    QUORATE_FENCE: `${encodeURIComponent(lock.name)}=${lock.token}`,
  };
  const started = new ProcessTree(program, args, env);
  const terminate = () => started.terminateAll();
  lock.signal.addEventListener('abort', terminate);
  if (lock.signal.aborted) terminate();
  const [code, signal] = await started.exit().catch((error: Error) => {
    throw new Error(`cannot run ${program}: ${error.message}`);
  });
  await started.untilAllExited(() =>
    console.error(`${lock.name} stays locked until the child processes of ${program} have exited`),
  );
  lock.signal.removeEventListener('abort', terminate);
  return code ?? exitCodeOfSignal(signal ?? 'SIGTERM');
}

/** Follows the shell's convention. */
function exitCodeOfSignal(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}
