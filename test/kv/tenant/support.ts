/** Helpers that encode token changes, and the commands of clients that present a token. */
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import {
  type ApiTokenSchema,
  TenantChangeSchema,
  TokenScope,
} from '../../../src/common/gen/tenant_pb.js';
import { bytes } from '../support.ts';

type TenantChangeInit = NonNullable<MessageInitShape<typeof TenantChangeSchema>['change']>;

export function tenantChange(change: TenantChangeInit): Uint8Array {
  const value = create(TenantChangeSchema, { change });
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'tenant', value } }));
}

/** In tests, one digit determines a token's ID and hash. */
export const idOf = (digit: number): string => String(digit).repeat(16);
export const hashOf = (digit: number): Uint8Array => new Uint8Array(32).fill(digit);

export function createToken(
  digit: number,
  scope: TokenScope,
  prefixes: readonly string[] = [],
  more: MessageInitShape<typeof ApiTokenSchema> = {},
): Uint8Array {
  const token = {
    id: idOf(digit),
    name: `token ${digit}`,
    scope,
    prefixes: prefixes.map(bytes),
    createdMs: 1_000n,
    expiresMs: 2_000n,
    ...more,
  };
  return tenantChange({ case: 'createToken', value: { token, hash: hashOf(digit) } });
}

export const revokeToken = (digit: number): Uint8Array =>
  tenantChange({ case: 'revokeToken', value: { id: idOf(digit) } });

/** Wraps the command with this API token. */
export function byToken(digit: number, command: Uint8Array, hash = hashOf(digit)): Uint8Array {
  const value = { token: { id: idOf(digit), hash }, command: fromBinary(CommandSchema, command) };
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'byToken', value } }));
}

export const { READ, WRITE, ADMIN } = TokenScope;
