/**
 * `quorate status`, `members`, `tokens`, `compact`, `snapshot` and `restore`: the commands for a
 * tenant's owner.
 */

import { fromBinary } from '@bufbuild/protobuf';
import { base64Decode } from '@bufbuild/protobuf/wire';
import type { Command } from 'commander';
import { inPath } from '../../client/keys/item.ts';
import { SealedClaimsSchema } from '../../src/common/gen/tenant_pb.js';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { defineCompact } from './compact.ts';
import { type Connection, withConnection } from './connection.ts';
import { repeated } from './flags.ts';
import { defineMembers } from './members.ts';
import { print, table } from './output.ts';
import { adminEndpoint, type Endpoint, requestJson } from './requests.ts';
import { defineAction } from './run.ts';
import type { EtcdFiles } from './snapshots/etcd-files.ts';
import { defineRestore } from './snapshots/restore.ts';
import { defineSnapshot } from './snapshots/save.ts';
import { defineStatus } from './status.ts';

export function defineService(program: Command, etcdFiles: EtcdFiles): void {
  defineStatus(program);
  defineMembers(program);
  defineTokens(program);
  defineCompact(program);
  defineSnapshot(program, etcdFiles);
  defineRestore(program, etcdFiles);
}

const tokenFields = ['id', 'name', 'scope', 'prefixes', 'expires_at'];

function defineTokens(program: Command): void {
  const tokens = program.command('tokens').description('manage the API tokens of a tenant');
  withConnection(tokens);
  defineAction(
    tokens
      .command('list', { isDefault: true })
      .description('list the tokens, without their secrets'),
    'quorate tokens',
    async (connection) => {
      const report = await requestJson<V1['tokens']>(connection, 'GET', '/v1/tokens');
      print(connection.isJson, report, table(report.tokens, tokenFields));
    },
  );
  defineAction(
    tokens
      .command('create [name]')
      .description('create a token and print it; it cannot be shown again')
      .requiredOption('--scope <scope>', 'read, write or admin')
      .option(
        '--prefix <text>',
        'restrict the token to keys with this prefix (repeatable)',
        repeated,
      )
      .option('--ttl <time>', 'time until the token expires, like 12h or 30d (default: 90d)')
      .allowExcessArguments(),
    'quorate tokens create shop --scope write --prefix orders/ --prefix carts/',
    createToken,
  );
  defineAction(
    tokens
      .command('revoke <token>')
      .description('revoke a token, given its ID or the token itself'),
    'quorate tokens revoke 1f0c8a5e2b7d4c96',
    async (connection, token: string) => {
      const { id, isOperators } = parseTokenId(token);
      const revoked = await (isOperators
        ? requestJson(adminEndpoint(connection), 'DELETE', `/admin/tokens/${id}`)
        : requestJson(await endpointOfToken(token, connection), 'DELETE', `/v1/tokens/${id}`));
      print(connection.isJson, revoked, table([revoked], tokenFields));
    },
  );
}

interface TokenFlags {
  readonly scope: string;
  readonly prefix?: readonly string[];
  readonly ttl?: string;
}

async function createToken(
  connection: Connection,
  name: string | undefined,
  { scope, prefix: prefixes, ttl }: TokenFlags,
  { args }: Command,
): Promise<void> {
  const [, surplus] = args;
  if (surplus !== undefined)
    throw new Error(
      `unexpected argument ${surplus}: a token has one name, and each prefix needs its own --prefix`,
    );
  const body = { name: name ?? '', scope, prefixes, ttl };
  const token = await requestJson(connection, 'POST', '/v1/tokens', body);
  // The user may have meant `--prefix a/ b/` as two prefixes.
  if (name !== undefined && process.argv[process.argv.indexOf(name) - 2] === '--prefix')
    console.error(
      `${name} was used as the token's name; the token can access only ${prefixes?.join(' and ')}`,
    );
  print(connection.isJson, token, [[token.token]]);
}

/**
 * Extracts a token's ID, so that a leaked token can be revoked by its text. The input may include
 * what was copied with it, as in `authorization: Bearer …`.
 */
function parseTokenId(token: string): { readonly id: string; readonly isOperators: boolean } {
  const [, kind, claims] = /\b(quorate|ticket|login|operator)_([\w-]+)\./.exec(token) ?? [];
  if (claims === undefined) return { id: inPath(token.trim(), 'a token ID'), isOperators: false };
  try {
    const { tokenId } = fromBinary(SealedClaimsSchema, base64Decode(claims));
    return { id: encodeURIComponent(tokenId), isOperators: kind === 'operator' };
  } catch {
    throw new Error(
      'the token is malformed; run `quorate tokens` to find its ID, and revoke it by ID',
    );
  }
}

/** Returns the endpoint of the token's own tenant, which may differ from the command's. */
async function endpointOfToken(text: string, connection: Connection): Promise<Endpoint> {
  const [token] = /\bquorate_[\w-]+\.[\w-]+/.exec(text) ?? [];
  if (token === undefined) return connection;
  const me = requestJson<V1['me']>(adminEndpoint(connection, { token }), 'GET', '/v1/me');
  return me.then(
    ({ tenant }) => adminEndpoint(connection, { tenant }),
    () => connection,
  );
}
