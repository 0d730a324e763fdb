/** How the router derives a request's credentials from its headers. */
import { describe, expect, it } from 'vitest';
import { anonymous, operator } from '../../../src/group/credentials.ts';
import { credentialsOf } from '../../../src/router/auth/credentials.ts';
import type { RouterEnv } from '../../../src/router/env.ts';

const env = { API_TOKEN: 's3cret', OPEN_DEFAULT: 'true' } as unknown as RouterEnv;
const open = { OPEN_DEFAULT: 'true' } as unknown as RouterEnv;
const secret = { authorization: 'Bearer s3cret' };
const userHeader = { 'quorate-user': 'root' };
const tokenCredentials = { operator: false, token: 't', user: '' };

describe("a request's identity is", () => {
  it.each([
    ['the operator, with the secret', secret, operator],
    ['anonymous without credentials', {}, anonymous],
    ['its token', { 'grpc-metadata-token': 't' }, tokenCredentials],
    [
      'the token that is sent with the secret',
      { ...secret, 'grpc-metadata-token': 't' },
      tokenCredentials,
    ],
    [
      'anonymous with the secret and an empty token',
      { ...secret, 'grpc-metadata-token': '' },
      anonymous,
    ],
    [
      'the user that is named with the secret',
      { ...secret, ...userHeader },
      { ...anonymous, user: 'root' },
    ],
    [
      'the named user, even with an empty token',
      { ...secret, ...userHeader, 'grpc-metadata-token': '' },
      { ...anonymous, user: 'root' },
    ],
    [
      'its token, even if it names a user',
      { ...secret, ...userHeader, 'grpc-metadata-token': 't' },
      tokenCredentials,
    ],
    ['anonymous if it names a user without the secret', userHeader, anonymous],
    [
      'the Authorization value if that is not the secret',
      { ...userHeader, authorization: 'x' },
      { operator: false, token: 'x', user: '' },
    ],
  ])('%s', (_, headers, expected) => {
    const request = new Request('http://quorate/', { headers: headers as Record<string, string> });
    expect(credentialsOf(request, env, {})).toEqual(expected);
  });

  it('anonymous if it names a user and the deployment has no secret', () => {
    for (const presented of ['', 'Bearer ', 'Bearer undefined']) {
      const request = new Request('http://quorate/', {
        headers: { ...userHeader, authorization: presented },
      });
      expect(credentialsOf(request, open, {})).toMatchObject({ operator: false, user: '' });
    }
  });
});
