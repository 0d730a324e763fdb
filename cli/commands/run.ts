/** Runs a command, prints its failure in one line, and converts the failure to an exit code. */

import type { Command } from 'commander';
import { QuorateError } from '../../client/index.ts';
import { StorageError } from '../../src/backup/files.ts';
import { KeyError } from '../../src/backup/keys.ts';
import {
  type Connection,
  connectionOf,
  flagsOf,
  refuseEmptyTargets,
  withConnection,
} from './connection.ts';
import { isDiskFault, outputLostExitCode } from './output.ts';
import { hasMissedTenants } from './requests.ts';

export const exitHelp = `
Exit codes:
  0  success
  1  the key was not found, a condition failed, or another client holds the lock
  2  invalid arguments or input
  3  the service rejected the token or the request
  4  the service is unreachable or overloaded; nothing was written
  5  the write may or may not have taken effect
  6  the request succeeded, but the output could not be written
`;

const negativeResultCodes = new Set([
  'key-not-found',
  'precondition-failed',
  'lock-held',
  'lock-blocked',
  'fenced-out',
]);

export function exitCodeOf(error: unknown): number {
  if (isDiskFault(error)) return outputLostExitCode;
  if (error instanceof StorageError && !(error instanceof KeyError)) return 4;
  if (!(error instanceof QuorateError)) return 2;
  if (error.outcome === 'unknown') return 5;
  if (negativeResultCodes.has(error.code)) return 1;
  if (error.code === 'invalid-value') return 2;
  return error.retryable || error.status === 0 || error.status >= 500 ? 4 : 3;
}

type Work = (connection: Connection, ...given: never[]) => Promise<unknown>;

/**
 * Sets a command's action. `work` receives the connection, followed by commander's arguments,
 * options and command. It may return an exit code.
 */
export function defineAction(command: Command, example: string, work: Work): Command {
  return withExample(withConnection(command), example).action((...given: unknown[]) =>
    runCommand(given.at(-1) as Command, async (invoked) => {
      const connection = await connectionOf(invoked);
      const code = await work(connection, ...(given as never[]));
      return hasMissedTenants(connection) && (typeof code !== 'number' || code === 0) ? 4 : code;
    }),
  );
}

export function withExample(command: Command, example: string): Command {
  return command.addHelpText('after', `\nExample:\n  ${example}`);
}

/** `work` may return an exit code. */
export async function runCommand(
  command: Command,
  work: (command: Command) => Promise<unknown>,
): Promise<void> {
  try {
    refuseInvalidUtf8(command);
    refuseEmptyTargets(command);
    const code = await work(command);
    process.exitCode = typeof code === 'number' ? code : 0;
  } catch (error) {
    console.error(error instanceof Error ? explainError(error) : error);
    process.exitCode = exitCodeOf(error);
  }
}

/** Rewrites the service's advice, which refers to its API, as a command. */
export const inCommandTerms = (message: string): string =>
  message.replace(
    /(\S+)( already has data; to keep it, )send "adopt": true/,
    '$1$2run `quorate tenants create $1 --adopt`',
  );

/** Replaces the client library's option names in an error message with the corresponding flags. */
export function explainError(error: Error): string {
  const message = inCommandTerms(error.message)
    .replace(
      /etcdserver: user name is empty; pass it as `token`/,
      'the tenant has etcd authentication enabled; use --token with an API token, or with the token that POST /v3/auth/authenticate returns for a user',
    )
    .replace('pass it as `token`', 'pass it as --token or in QUORATE_TOKEN')
    .replace('`token`', '--token')
    .replace('`wait`', '--wait')
    .replace('anyName: true', '--any-name')
    .replace('once: false', '--no-once');
  return message + adviceFor(error);
}

function adviceFor(error: Error): string {
  if (!(error instanceof QuorateError)) return '';
  if (error.code === 'future-revision')
    return '; check --tenant, and run `quorate status` to see the current revision';
  if (error.code !== 'permission-denied') return '';
  return error.message.includes('client certificate rejected')
    ? '; pass a trusted certificate with --cert and --key (in `quorate migrate`: --server-cert and --server-key)'
    : '; run `quorate whoami` to see your permissions';
}

/**
 * An argument that `decodeArgument` has not converted is sent as a string, which would corrupt its invalid
 * bytes.
 */
function refuseInvalidUtf8(command: Command): void {
  const args = [command.processedArgs, ...Object.values(flagsOf(command))].flat(2);
  const invalid = args.find((arg) => typeof arg === 'string' && !arg.isWellFormed());
  if (invalid !== undefined)
    throw new Error(
      `${String(invalid).toWellFormed()} is not UTF-8; only keys and values may be binary`,
    );
}
