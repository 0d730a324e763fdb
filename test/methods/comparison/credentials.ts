/** The tokens of each kind of credential. */
import { generateKeyPairSync, sign } from 'node:crypto';
import type { Past } from './past.ts';
import type { Conditions } from './scenario.ts';

export const secret = 's'.repeat(64);

const { publicKey, privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
const header = { alg: 'RS256', kid: 'a' };

export const jwtSettings = {
  JWT_ISSUER: 'https://id.invalid/',
  JWT_AUDIENCE: 'quorate',
  JWT_KEYS: JSON.stringify({ keys: [{ ...publicKey.export({ format: 'jwk' }), ...header }] }),
};

const signatures: Record<string, string> = {};

function jwt({ id, atMs }: Past, sub: string, age: number): string {
  const iat = Math.floor(atMs / 1_000) - age;
  const { JWT_ISSUER: iss, JWT_AUDIENCE: aud } = jwtSettings;
  const claims = { iss, aud, sub, iat, exp: iat + 3_600, quorate: { tenant: id, scope: 'write' } };
  const signed = [header, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  signatures[signed] ??= sign('sha256', Buffer.from(signed), privateKey).toString('base64url');
  return `${signed}.${signatures[signed]}`;
}

/** The program uses these tokens in turn. */
export const tokensOf: Record<Conditions['credential'], (past: Past) => readonly string[]> = {
  operator: () => [secret],
  none: () => [],
  'api-token': ({ tokens }) => tokens.slice(1),
  'api-tokens': ({ tokens }) => tokens,
  jwts: (past) => [jwt(past, 'ann', 1), jwt(past, 'ann', 0)],
  'jwt-users': (past) => [jwt(past, 'ann', 0), jwt(past, 'bob', 0)],
  logins: ({ tokens }) => tokens,
};
