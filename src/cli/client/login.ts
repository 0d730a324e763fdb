/**
 * `quorate login` and `quorate logout`: server, tenant, token and certificates for later commands.
 * `quorate whoami`: what may be done with them.
 */
import { resolve } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { Command } from 'commander';
import { decodeText } from '../../api/text.ts';
import { QuorateError } from '../../client/index.ts';
import { ask, type Json, ofOperator } from './ask.ts';
import {
  type Connection,
  callsWith,
  certificatesOf,
  flagsOf,
  forgetLogin,
  keepLogin,
  type Login,
  withLogin,
} from './connection.ts';
import { print } from './output.ts';
import { finish, runs, withExample } from './run.ts';

const answerMs = 10_000;

export function defineLogin(program: Command): void {
  withExample(
    withLogin(program.command('login <url>'))
      .description('save the server, tenant and credentials for later commands')
      .addHelpText('after', '\nUse "--token -" to read the token from stdin.'),
    'quorate login https://kv.example.com --tenant acme --token - < token.txt',
  ).action((server: string, _own: object, command: Command) =>
    finish(command, async () => {
      const { tenant, token, ...flags } = flagsOf(command);
      const given = token === '-' ? decodeText(await buffer(process.stdin)) : token;
      if (token === '-' && !given?.trim())
        throw new Error('--token - found no token on stdin; pipe the token in as UTF-8 text');
      const files = Object.entries(certificatesOf(flags));
      const login: Login = {
        server,
        ...(tenant ? { tenant } : {}),
        ...(given?.trim() ? { token: given.trim() } : {}),
        ...Object.fromEntries(files.map(([name, path]) => [name, resolve(path)])),
      };
      const calls = callsWith(login, tenant ? { tenant } : {});
      // This creates no tenant, and needs a valid token where one is asked for.
      const ask = { method: 'GET', path: '/v1/members', kind: 'read' } as const;
      await calls.open(ask, AbortSignal.timeout(answerMs));
      console.log(`Login saved to ${await keepLogin(login)}`);
    }),
  );
  program
    .command('logout')
    .description('delete the saved login')
    .action((_own: object, command: Command) => finish(command, forgetLogin));
  runs(
    program.command('whoami').description('show your identity and permissions'),
    'quorate whoami',
    async (connection) => {
      const me = await ask<Me>(connection, 'GET', '/v1/me').catch((error: unknown) =>
        operatorOf(connection, error),
      );
      const [reads, writes] = [me.read, me.write].map((all) => all.map(keysIn).join(' ') || null);
      const { tenant, who, scope, expires_at } = me;
      const told = { tenant, who: who || null, scope, reads, writes, expires_at };
      print(connection.isJson, me, Object.entries(told));
    },
  );
}

/** An operator's token may open no tenant. */
async function operatorOf(connection: Connection, refused: unknown): Promise<Me> {
  const isRefused = refused instanceof QuorateError && refused.code === 'unauthenticated';
  if (!isRefused) throw refused;
  const { scope } = await ask(ofOperator(connection), 'GET', '/admin/me').catch(() => {
    throw refused;
  });
  return { who: 'operator', scope, read: [], write: [] };
}

interface Me extends Json {
  readonly who: string;
  readonly read: readonly Range[];
  readonly write: readonly Range[];
}

interface Range {
  readonly key?: string;
  readonly prefix?: string;
  readonly start?: string;
  /** null: up to the last key. */
  readonly end?: string | null;
}

/** `orders/*`, `a` or `a..c`. */
function keysIn({ key, prefix, start, end }: Range): string {
  return key ?? (prefix === undefined ? `${start}..${end ?? ''}` : `${prefix}*`);
}
